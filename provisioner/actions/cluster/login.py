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
from cluster.client.service_accounts import binding, entry, issue_token, role
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from provisioner.errors import HostUnreachableError
from provisioner.state import ClusterHome

NAMESPACE = "kube-system"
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
    try:
        async with ApiClient.from_kubeconfig(home.kubeconfig) as api:
            for resource, obj in _objects(account, view=view):
                await api.apply(resource, obj, field_manager="provision")
            status = await issue_token(api, NAMESPACE, account, hours * 3600)
    except (ApiError, TimeoutError) as error:
        raise HostUnreachableError(
            f"cannot get a web UI token from cluster {home.name}",
            why=str(error),
            next_step=f"`provision status {home.name}` shows which API servers are reachable.",
        ) from error
    server = load_kubeconfig(home.kubeconfig).servers[0]
    return Login(f"{server}/ui/", status["token"], status["expirationTimestamp"], home.pki / "ca.crt")


def _objects(account: str, *, view: bool) -> list[tuple[resources.Resource, Object]]:
    metadata = {"name": account, "namespace": NAMESPACE}
    subject = {"kind": "ServiceAccount", **metadata}
    own_roles = [role({"name": _VIEWER}, _BEYOND_NAMESPACES)] if view else []
    names = ["view", _VIEWER] if view else ["cluster-admin"]
    bindings = [binding({"name": f"{account}:{name}"}, "ClusterRole", name, subject) for name in names]
    return [entry(resources.SERVICE_ACCOUNTS, metadata), *own_roles, *bindings]
