"""The status that a sync reports for an object in its member, and the reporter interface."""

from dataclasses import dataclass
from typing import Protocol

from cluster.client.rest import ApiClient
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Key, Object
from federation.placement.assignments import DELETING, GONE, PENDING

MESSAGE_LIMIT = 4096
_KEPT_FIELDS = {DELETING: "dropped", GONE: "dropped", PENDING: "hash"}
"""
The field of the previous entry that each state keeps. Dropped fields outlast the removal of the copy that they cause.
The hash tells `federate recover` that a missing copy once existed.
"""


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """One entry of Placement.status.clusters[], without the cluster's name."""

    state: str
    uid: str = ""
    """UID of the template, or of the tombstone, that the state refers to."""
    hash: str = ""
    generation: int = 0
    """metadata.generation of the member's object."""
    observed: int | None = None
    """Generation of the template that the member's object was written from."""
    message: str = ""
    status: Object | None = None
    dropped: Object | None = None
    """The fields of a workload that the member does not support; see federation.placement.dropped_fields."""
    step: int = 0
    """The step of the rollout that the member's object was written from."""
    restore: Object | None = None
    """For a BackupSchedule: a RestoreReport."""

    def entry(self, cluster: str, before: Object | None = None) -> Object:
        """Build the entry that replaces `before`."""
        entry: Object = {"name": cluster, "state": self.state}
        for field in ("uid", "hash", "generation", "observed", "status", "dropped", "step", "restore"):
            if value := getattr(self, field):
                entry[field] = value
        kept = _KEPT_FIELDS.get(self.state, "")
        if before and kept in before and before.get("uid") == self.uid:
            entry.setdefault(kept, before[kept])
        if self.message:
            entry["message"] = self.message[:MESSAGE_LIMIT]
        return entry

    def is_in(self, entry: Object | None) -> bool:
        """Return whether the stored entry already says the same."""
        return entry is not None and json_equal(self.entry(entry["name"], entry), entry)


@dataclass(frozen=True, slots=True)
class Condition:
    """A Cluster condition with status True."""

    type: str
    reason: str
    message: str


class Reporter(Protocol):
    """The interface of `federation.controllers.member_sync.status_reporter`."""

    @property
    def client(self) -> ApiClient:
        """The client of the federation's API."""

    def report(self, home: Key, cluster: str, member_status: MemberStatus | None) -> None:
        """Queue a status entry without blocking. None removes the cluster's entry."""

    def confirmation_used(self, cluster: str) -> None:
        """Remove the deletion confirmation annotation from the Cluster after the deletions are complete."""
