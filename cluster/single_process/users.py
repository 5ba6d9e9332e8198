"""Issue users with limited permissions for a single-process control plane. The calls are synchronous, for tests."""

import base64
import json
import tempfile
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from cluster.clock import utc_now
from cluster.machinery.kubeconfig.build import kubeconfig_of
from cluster.net.server_verification import verifying_context
from cluster.pki.authority import load_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.process.atomic_file import write_atomically

_RBAC = "rbac.authorization.k8s.io"
_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class User:
    """A user who authenticates with a client certificate. The files are deleted with the control plane."""

    name: str
    kubeconfig: Path
    certificate_file: Path
    key_file: Path


def issue_user(pki: Path, url: str, name: str, groups: Sequence[str], namespace: str) -> User:
    """Sign a client certificate with the CA in `pki`, and write a kubeconfig for it. Raises ValueError."""
    if isinstance(groups, str):
        raise TypeError("groups must be a list")
    authority = load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())
    content = CertificateContent(name, tuple(groups), usages=(Usage.CLIENT,))
    pair = issue_key_pair(authority, content, now=utc_now())
    folder = Path(tempfile.mkdtemp(prefix="user-", dir=pki))
    user = User(name, folder / "kubeconfig", folder / "client.crt", folder / "client.key")
    server = {"server": url, "certificate-authority-data": _encoded(authority.certificate_pem)}
    login = {"client-certificate-data": _encoded(pair.certificate_pem), "client-key-data": _encoded(pair.key_pem)}
    config = kubeconfig_of("hanse", server, login, user=name, namespace=namespace or "default")
    write_atomically(user.certificate_file, pair.certificate_pem, durable=False)
    write_atomically(user.key_file, pair.key_pem, durable=False)
    write_atomically(user.kubeconfig, json.dumps(config).encode(), durable=False)
    return user


def _encoded(pem: bytes) -> str:
    return base64.b64encode(pem).decode()


def grant(
    url: str,
    ca_file: Path,
    token: str,
    user: str,
    cluster_role: str,
    rules: Sequence[Mapping[str, Any]],
    namespace: str,
) -> None:
    """Bind a ClusterRole and a role with `rules` to the user. Raises ValueError with the apiserver's message."""
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=verifying_context(cafile=ca_file))
    )

    def call(path: str, body: Mapping[str, Any] | None = None) -> str:
        data = None if body is None else json.dumps({"metadata": {"generateName": "hanse-user-"}, **body}).encode()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        request = urllib.request.Request(f"{url}/apis/{_RBAC}/v1/{path}", data, headers)  # noqa: S310
        try:
            with opener.open(request, timeout=_SECONDS) as response:
                return str(json.load(response)["metadata"]["name"])
        except urllib.error.HTTPError as error:
            with error:
                raise ValueError(f"cannot grant permissions to {user}: {json.load(error)['message']}") from None

    scope = f"namespaces/{quote(namespace, safe='')}/" if namespace else "cluster"
    roles = []
    if cluster_role:
        roles.append(("ClusterRole", call(f"clusterroles/{quote(cluster_role, safe='')}")))
    if rules:
        roles.append(("Role" if namespace else "ClusterRole", call(f"{scope}roles", {"rules": list(rules)})))
    subjects = [{"apiGroup": _RBAC, "kind": "User", "name": user}]
    for kind, name in roles:
        call(f"{scope}rolebindings", {"subjects": subjects, "roleRef": {"apiGroup": _RBAC, "kind": kind, "name": name}})
