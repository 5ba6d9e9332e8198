"""What the jobs of one group share."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from cluster.client.events import EventRecorder
from cluster.client.rest import ApiClient
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX, NodeCopies
from cluster.data.copies.passes import Passes
from cluster.data.replicas.facts import Progress
from cluster.data.replicas.groups import Group
from cluster.data.replicas.records import RecordWriter


@dataclass(frozen=True, slots=True, kw_only=True)
class Work:
    client: ApiClient
    records: RecordWriter
    passes: Passes
    events: EventRecorder
    group: Group
    """As it was when the job began."""
    progress: Mapping[str, Progress]
    """That of each of its volumes."""
    ready_nodes: Callable[[], list[str]]

    def copies(self, node: str, *, is_routine: bool = False) -> NodeCopies:
        """Routine requests wait a moment for those of other groups."""
        return NodeCopies(self.client, node, self.group.key.namespace, self.passes.exchanges if is_routine else None)

    def report(self, kind: str, reason: str, message: str) -> None:
        """Record an Event for each claim."""
        for claim in self.group.claims.values():
            self.events.record(claim, kind, reason, message)


def prefix_for(*nodes: str) -> str:
    """Return the prefix of the copies that two nodes share, so that those of a third one stay while it is away."""
    return f"{REPLICA_PREFIX}{hashlib.sha256('/'.join(sorted(nodes)).encode()).hexdigest()[:8]}-"
