"""
The mark that a federation keeps in each member, as annotations of the member's Namespace federation-system.

It names the federation, so that a second one notices it. It also holds a copy of the Cluster's `status.syncSequence`,
which grows with the writes to the member. A store that is behind that copy has been restored.
"""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.leases import federation_trust
from cluster.machinery.objects import Object, condition_of, name_of
from cluster.machinery.status_errors import Conflict, Forbidden, NotFound
from cluster.machinery.timestamps import parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS

ID, NAME = federation_trust.FEDERATION_ID, "federation.hanse.io/federation-name"
CLUSTER_UID, SEQUENCE = "federation.hanse.io/cluster-uid", "federation.hanse.io/sync-sequence"
RELEASED_UNTIL = "federation.hanse.io/released-until"
"""An annotation of a Cluster: the time until which the federation does not mark the member."""
RESTORED = -1
"""The syncSequence of a member that gets no writes until an operator has reviewed the differences."""
HOLD_CONDITION = "DeletionsWait"
STORE_IS_OLDER, OTHER_FEDERATION = "OlderThanMembers", "OtherFederation"
"""The reasons of that Cluster condition which block all writes."""


@dataclass(frozen=True, slots=True)
class Mark:
    """All fields are empty for a cluster that no federation has marked."""

    federation: str = ""
    """See `federation_id`."""
    name: str = ""
    """The federation's name. Empty if the cluster joined with an earlier version."""
    cluster_uid: str = ""
    """UID of the Cluster that `sequence` belongs to."""
    sequence: int = 0
    resource_version: str = field(default="", compare=False)
    """The version of the Namespace that the mark was read from."""

    @property
    def title(self) -> str:
        return f"federation {self.name}" if self.name else "another federation"

    def is_foreign(self, federation: str) -> bool:
        return self.federation not in ("", federation)

    def is_of(self, cluster: Object) -> bool:
        return bool(self.cluster_uid == cluster["metadata"]["uid"])

    def annotations(self) -> dict[str, str | None]:
        """Return the annotations for a merge patch, which removes those of empty fields."""
        sequence = str(self.sequence) if self.cluster_uid else ""
        values = {ID: self.federation, NAME: self.name, CLUSTER_UID: self.cluster_uid, SEQUENCE: sequence}
        if not self.federation:
            values[federation_trust.ANNOTATION] = ""
        return {key: value or None for key, value in values.items()}


async def federation_id(federation: ApiClient) -> str:
    """Return the UID of the federation's Namespace default, which agents may read too. Raises ApiError."""
    return str((await federation.get(resources.NAMESPACES, "default"))["metadata"]["uid"])


async def read_mark(member: ApiClient) -> Mark | None:
    """Return the mark, or None if the member was registered without `join` and has no place for it. Raises ApiError."""
    try:
        namespace = await member.get(resources.NAMESPACES, SYSTEM_NAMESPACE)
    except (NotFound, Forbidden):
        return None
    return mark_in(namespace)


def mark_in(namespace: Object) -> Mark:
    annotations = namespace["metadata"].get("annotations") or {}
    sequence = annotations.get(SEQUENCE) or ""
    number = int(sequence) if sequence.isascii() and sequence.isdecimal() else 0
    return Mark(
        annotations.get(ID) or "",
        annotations.get(NAME) or "",
        annotations.get(CLUSTER_UID) or "",
        number,
        namespace["metadata"]["resourceVersion"],
    )


async def write_mark(member: ApiClient, mark: Mark, *, replaces: Mark | None = None) -> None:
    """Raises ApiError, or Conflict if the Namespace has changed since `replaces` was read."""
    precondition = {"resourceVersion": replaces.resource_version} if replaces else {}
    change = {"metadata": {"annotations": mark.annotations(), **precondition}}
    await member.patch(resources.NAMESPACES, SYSTEM_NAMESPACE, change)


def is_released(cluster: Object, now: datetime) -> bool:
    """Return whether the Cluster's annotation RELEASED_UNTIL is a time in the future."""
    try:
        return now < parse_time((cluster["metadata"].get("annotations") or {})[RELEASED_UNTIL])
    except (KeyError, ValueError):
        return False


def sequence_of(cluster: Object) -> int:
    return int((cluster.get("status") or {}).get("syncSequence") or 0)


def is_behind(cluster: Object, mark: Mark | None) -> bool:
    """Return whether the store that the Cluster was read from is known to be older than the member's objects."""
    stored = sequence_of(cluster)
    return stored == RESTORED or (mark is not None and mark.is_of(cluster) and mark.sequence > stored)


def hold_of(cluster: Object) -> Object | None:
    """Return the Cluster's condition that reports that nothing is written to the member, if it has one."""
    held = condition_of(cluster, HOLD_CONDITION)
    return held if held.get("reason") in (STORE_IS_OLDER, OTHER_FEDERATION) else None


async def set_sequence(federation: ApiClient, cluster: Object, sequence: int) -> Object:
    """Return the updated Cluster. Raises ApiError, or Conflict if the Cluster has changed since it was read."""
    metadata = cluster["metadata"]
    change = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": {"syncSequence": sequence}}
    return await federation.patch(CLUSTERS, metadata["name"], change, subresource="status")


async def set_sequences(federation: ApiClient, change: Callable[[int], int]) -> None:
    """Change the sequence of every Cluster. Raises ApiError."""
    pending = [name_of(cluster) for cluster in (await federation.list(CLUSTERS))["items"]]
    while pending:
        with contextlib.suppress(Conflict):
            with contextlib.suppress(NotFound):
                cluster = await federation.get(CLUSTERS, pending[-1])
                await set_sequence(federation, cluster, change(sequence_of(cluster)))
            pending.pop()
