"""Credentials for the cluster's web UI: an expiring token of a dedicated ServiceAccount."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from cluster.api import resources
from cluster.api.problems.kinds import CLUSTER_PROBLEMS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from provisioner.errors import HostUnreachableError
from provisioner.state import ClusterHome

NAMESPACE = "kube-system"
_RBAC = "rbac.authorization.k8s.io"
_READS = ["get", "list", "watch"]
_VIEWER = "ui-viewer"
_BEYOND_NAMESPACES = [
    {"apiGroups": [""], "resources": ["nodes", "persistentvolumes"], "verbs": _READS},
    {"apiGroups": ["storage.k8s.io"], "resources": ["storageclasses"], "verbs": _READS},
    {"apiGroups": [CLUSTER_PROBLEMS.group], "resources": [CLUSTER_PROBLEMS.plural], "verbs": _READS},
    {"apiGroups": ["metrics.k8s.io"], "resources": ["nodes", "pods"], "verbs": _READS},
]
"""Cluster-scoped rules that the upstream `view` role omits, because it is meant for namespaces."""


@dataclass(frozen=True, slots=True, repr=False)
class Login:
    """Web UI credentials. Never log them."""

    url: str
    token: str
    expires: str
    """RFC 3339."""
    ca_file: Path

    @property
    def fingerprints(self) -> list[str]:
        """The CA certificate's fingerprint in browser format; two fingerprints during a CA rotation."""
        certificates = x509.load_pem_x509_certificates(self.ca_file.read_bytes())
        return [certificate.fingerprint(hashes.SHA256()).hex(":").upper() for certificate in certificates]

    def to_json(self) -> dict[str, Any]:
        shown = {"url": self.url, "token": self.token, "expires": self.expires}
        return {**shown, "ca": str(self.ca_file), "caFingerprints": self.fingerprints}

    def to_text(self) -> str:
        return f"""{self.url}

Token, valid until {self.expires}:
{self.token}

The web UI's certificate is signed by the cluster CA. Import {self.ca_file} into the browser as an authority,
or compare its SHA-256 fingerprint: {" or ".join(self.fingerprints)}"""


async def page_login(home: ClusterHome, hours: int, *, view: bool) -> Login:
    """
    Create the ServiceAccount if needed and issue a token for it. Raises ProvisionError.

    Args:
        view: Grant read-only access without Secrets instead of cluster-admin.
    """
    account = _VIEWER if view else "ui-admin"
    request = {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {"expirationSeconds": hours * 3600},
    }
    try:
        async with ApiClient.from_kubeconfig(home.kubeconfig) as api:
            for resource, obj in _objects(account, view=view):
                await api.apply(resource, obj, field_manager="provision")
            response = await api.create(
                resources.SERVICE_ACCOUNTS, request, namespace=NAMESPACE, name=account, subresource="token"
            )
    except (ApiError, TimeoutError) as error:
        raise HostUnreachableError(
            f"cannot get a web UI token from cluster {home.name}",
            why=str(error),
            next_step=f"`provision status {home.name}` shows which API servers are reachable.",
        ) from error
    server = load_kubeconfig(home.kubeconfig).servers[0]
    return Login(
        f"{server}/ui/", response["status"]["token"], response["status"]["expirationTimestamp"], home.pki / "ca.crt"
    )


def _objects(account: str, *, view: bool) -> list[tuple[resources.Resource, Object]]:
    metadata = {"name": account, "namespace": NAMESPACE}
    objects: list[tuple[resources.Resource, Object]] = [
        (resources.SERVICE_ACCOUNTS, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})
    ]
    roles = ["view", _VIEWER] if view else ["cluster-admin"]
    if view:
        role = {"kind": "ClusterRole", "metadata": {"name": _VIEWER}, "rules": _BEYOND_NAMESPACES}
        objects.append((resources.named(f"clusterroles.{_RBAC}"), {"apiVersion": f"{_RBAC}/v1", **role}))
    for role_name in roles:
        binding = {
            "apiVersion": f"{_RBAC}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": f"{account}:{role_name}"},
            "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": role_name},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": NAMESPACE}],
        }
        objects.append((resources.named(f"clusterrolebindings.{_RBAC}"), binding))
    return objects
