"""
User, group and object names of pull-mode agents at the federation. Pure.

An agent is `system:federation:member:NAME`. The signer adds a group with the Cluster's UID, so a certificate becomes
useless when that Cluster leaves, even if another cluster takes its name.
"""

from collections.abc import Sequence
from typing import Any

from cluster.version import VERSION
from federation.api.kinds import GROUP as API_GROUP, SYSTEM_NAMESPACE

SIGNER = f"{API_GROUP}/member-agent"
"""The signerName of agent CertificateSigningRequests."""
USER_PREFIX = "system:federation:member:"
GROUP = "system:federation:members"
UID_PREFIX = "system:federation:cluster:"
"""Prefix of the group that carries the Cluster's UID."""
BOOTSTRAPPERS = "system:bootstrappers:federation-members"
"""Group of the bootstrap tokens for agents."""
RETURNING = "system:federation:returning-members"
"""Group of agents whose certificate has expired and that have proved possession of its key."""
BOOTSTRAP_USER = "system:bootstrap:"
IDENTITY = f"{API_GROUP}/identity"
"""Request annotation: the UID of the member's kube-system Namespace."""
SERVER = f"{API_GROUP}/server"
"""Request annotation: the address of the member's API server."""
AUTHORITY = f"{API_GROUP}/ca"
"""Request annotation: the CA of the member's API server, as base64-encoded PEM."""
USAGES = frozenset({"client auth", "digital signature"})


def user_of(cluster: str) -> str:
    return USER_PREFIX + cluster


def uid_group(uid: str) -> str:
    return UID_PREFIX + uid


def cluster_of(name: str, groups: Sequence[str]) -> str | None:
    """Return the cluster of an agent user, or None for any other user."""
    if GROUP not in groups or not name.startswith(USER_PREFIX):
        return None
    return name.removeprefix(USER_PREFIX) or None


def uid_of(groups: Sequence[str]) -> str:
    """Return the Cluster UID from an agent's groups, or an empty string unless there is exactly one."""
    uids = [group.removeprefix(UID_PREFIX) for group in groups if group.startswith(UID_PREFIX)]
    return uids[0] if len(uids) == 1 else ""


def lease_name(cluster: str) -> str:
    """Return the name of the heartbeat Lease in federation-system."""
    return f"cluster-{cluster}"


def is_pull(cluster: Any) -> bool:
    return bool(cluster["spec"].get("syncMode") == "Pull")


HEARTBEAT = f"{API_GROUP}/heartbeat"
"""Label on heartbeat Leases. Its value is the cluster name."""
EXCUSE = f"{API_GROUP}/excuse"
"""Annotation of a heartbeat Lease: why its agent does not renew it, although the member's API server answers."""


def is_heartbeat(lease: Any) -> bool:
    return HEARTBEAT in (lease["metadata"].get("labels") or {})


def version_in(heartbeat: Any) -> str:
    """Return the agent's version, or an empty string. It is in the holder, which an agent of any release overwrites."""
    return str((heartbeat.get("spec") or {}).get("holderIdentity") or "").partition("/")[2][:32]


def lease_of(cluster: str, now: str) -> Any:
    """Build the heartbeat Lease. `now` is a MicroTime."""
    labels = {HEARTBEAT: cluster}
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": lease_name(cluster), "namespace": SYSTEM_NAMESPACE, "labels": labels},
        "spec": {"holderIdentity": f"{user_of(cluster)}/{VERSION}", "leaseDurationSeconds": 10, "renewTime": now},
    }
