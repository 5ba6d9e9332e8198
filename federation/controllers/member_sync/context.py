"""State shared by the parts of one member sync: the member's cache, the federation sources and the status reporter."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object
from federation.api.records.state import RestoreReport
from federation.api.refs import Ref
from federation.controllers.member_sync.decide import Missing, ObservedState, SyncedState
from federation.controllers.member_sync.reports import MemberStatus, Reporter
from federation.controllers.member_sync.served_kinds import ServedKinds
from federation.controllers.member_sync.waiting import ForKind, ForObject, WaitingObjects
from federation.controllers.member_sync.writes import Writer
from federation.controllers.priority_queue import PriorityQueue
from federation.member_copies.copies import Copy
from federation.placement.assignments import APPLIED, PENDING, ClusterAssignment
from federation.placement.members import Member, member_of
from federation.placement.policies import OverridePolicy


class SourceReader(Protocol):
    """The part of `federation.controllers.member_sync.sources.Sources` that is needed to sync one object."""

    def template(self, ref: Ref) -> Object | None: ...

    def schedules_in(self, namespace: str) -> Iterator[Object]: ...

    def snapshot(self, ref: Ref, name: str) -> Object | None: ...

    def is_recently_edited(self, ref: Ref) -> bool: ...

    def resource(self, ref: Ref) -> Resource | None: ...

    def placements_of(self, ref: Ref) -> list[Object]: ...

    def overrides_for(self, template: Object) -> tuple[OverridePolicy, ...]: ...

    def cluster(self, name: str) -> Object | None: ...


@dataclass(frozen=True, slots=True)
class LastSync:
    """The state of an object when it was last in sync."""

    settled: SyncedState
    home: Key
    uid: str
    """UID of the resource template."""
    observed: int | None
    message: str = ""
    """Names the fields that the member dropped, if the object was applied without them."""
    step: int = 0
    """The step of the rollout that the copy was written from."""


class SyncContext:
    """The shared state of one member sync. Not thread-safe."""

    def __init__(
        self,
        name: str,
        sources: SourceReader,
        reporter: Reporter,
        queue: PriorityQueue[Ref],
        served: ServedKinds,
        writer: Writer,
    ) -> None:
        self.name = name
        self.sources, self.queue, self.served, self.writer = sources, queue, served, writer
        self._reporter = reporter
        self.waiting = WaitingObjects(self._wake)
        self.memory: dict[Ref, LastSync] = {}
        self.tried: set[Ref] = set()
        """Objects whose first write has completed, successfully or not."""
        self.stale: set[Ref] = set()
        """Objects whose cached state is stale."""
        self._member: tuple[Object, Member] | None = None
        """The cached Member, and the Cluster object it was built from."""

    def _wake(self, ref: Ref) -> None:
        (self.queue.add if self.sources.is_recently_edited(ref) else self.queue.add_slow)(ref)

    # Reading.

    def known(self, ref: Ref) -> ObservedState:
        return Missing.UNSEEN if ref in self.stale else self.served.copy(ref)

    def member(self) -> Member | None:
        """Return the member as the planner sees it, or None if its Cluster does not exist."""
        cluster = self.sources.cluster(self.name)
        if cluster is None:
            return None
        if self._member is None or self._member[0] is not cluster:
            self._member = (cluster, member_of(cluster))
        return self._member[1]

    def version(self) -> str:
        """Return the member's Kubernetes version, or an empty string if it is not known yet."""
        return str(((self.sources.cluster(self.name) or {}).get("status") or {}).get("kubernetesVersion") or "")

    async def fetch(self, ref: Ref, resource: Resource) -> ObservedState:
        """Read the object directly from the member. Raises ApiError."""
        obj = await self.writer.look(resource, ref)
        self.stale.discard(ref)
        return obj if obj is not None else Missing.ABSENT

    def is_cached(self, ref: Ref, resource: Resource) -> bool:
        """Return whether the member's informer for this kind has synced. If not, make the object wait for it."""
        if self.served.watch(resource):
            return True
        self.waiting.add(ref, ForKind(ref.group, ref.kind))
        return False

    def mark_attempted(self, ref: Ref) -> None:
        """Wake the objects that wait for this one, which now exists or will not exist soon."""
        self.tried.add(ref)
        self.waiting.happened(ForObject(ref))

    def forget(self, ref: Ref) -> None:
        self.memory.pop(ref, None)
        self.tried.discard(ref)

    # Reporting.

    def report_applied(self, memory: LastSync, copy: Copy) -> None:
        hash_, status = memory.settled.hash, copy.status_object()
        member_status = MemberStatus(
            APPLIED, memory.uid, hash_, copy.generation, memory.observed, memory.message, status, step=memory.step
        )
        self._reporter.report(memory.home, self.name, member_status)

    def report(
        self, ref: Ref, part: ClusterAssignment, state: str, message: str, dropped: Object | None = None
    ) -> None:
        """Report the state of an assigned object, together with what is known about its copy."""
        if part.tombstones:
            return  # while tombstones exist, only their progress is reported
        copy = self.served.copy(ref)
        if not isinstance(copy, Copy) or not copy.managed:
            member_status = MemberStatus(state, part.uid, message=message, dropped=dropped)
            self._reporter.report(part.home, self.name, member_status)
            return
        observed = copy.template_generation or None
        status = copy.status_object()
        member_status = MemberStatus(state, part.uid, copy.hash, copy.generation, observed, message, status, dropped)
        self._reporter.report(part.home, self.name, member_status)

    def report_restore(self, part: ClusterAssignment, report: RestoreReport, message: str) -> None:
        member_status = MemberStatus(PENDING, part.uid, message=message, restore=report.as_json())
        self._reporter.report(part.home, self.name, member_status)

    def report_tombstone(self, part: ClusterAssignment, state: str, uid: str, message: str = "") -> None:
        self._reporter.report(part.home, self.name, MemberStatus(state, uid, message=message))
