"""What maintenance needs to know about a protected application, and the DataOperation that moves it. Pure."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.move_request import Request, Settings, request_of, spec_of
from federation.api.records.operation import Operation, Type
from federation.api.records.state import DataState, Kind, Part
from federation.applications.decisions.drills import failed_drills


@dataclass(frozen=True, slots=True)
class Application:
    """One namespace, or all of a group."""

    parts: Mapping[Key, DataState]
    standbys: Collection[str]
    is_cluster_healthy: bool
    outlasts_reboots: bool = False
    """It keeps running while any one node of its cluster is down."""

    @property
    def key(self) -> Key:
        return min(self.parts)

    @property
    def cluster(self) -> str:
        return self.parts[self.key].cluster

    @property
    def targets(self) -> list[str]:
        """The usable clusters in which no drill has shown that it does not start."""
        failed = {drill.cluster for state in self.parts.values() for drill in state.drills if drill.error}
        return [name for name in self._usable if name not in failed]

    @property
    def _usable(self) -> list[str]:
        """The clusters that a failover could use now, the best first."""
        first, *others = (
            [place.cluster for place in state.places if place.obstacle is None and place.cluster != self.cluster]
            for state in self.parts.values()
        )
        return [name for name in first if all(name in usable for usable in others)]

    @property
    def why_busy(self) -> str:
        names = [owner.name for state in self.parts.values() if (owner := state.operation)]
        return f"DataOperation {names[0]} of {self.key} has not finished" if names else ""

    @property
    def may_need_standby(self) -> bool:
        has_dead_nodes = any(state.dead_nodes for state in self.parts.values())
        return bool(self.why_busy) or has_dead_nodes or not self.is_cluster_healthy

    @property
    def _switches_over(self) -> bool:
        """A Move can neither stop an operator's Pods nor promote a replica. A Restore from a healthy cluster can."""
        return any(state.operated or state.replicas for state in self.parts.values())

    def must_move(self, downtime: int) -> bool:
        """Return whether this many seconds exceed its objective, and moving would stop it for fewer."""
        states = self.parts.values()
        if self._switches_over and any(2 * _restore_seconds(state) >= downtime for state in states):  # there and back
            return False
        objectives = (state.measurements.recovery_objective for state in states if state.measurements)
        return not self.outlasts_reboots and min(filter(None, objectives), default=downtime) < downtime

    def why_immovable(self, target: str = "", *, is_return: bool = False) -> str:
        """
        Return why it cannot move to the target now, or without one, to any cluster.

        Neither an outage in the standby nor a failed drill keeps it from returning to where it has run.
        """
        if self.why_busy:
            return self.why_busy
        outages = [state.outage for state in self.parts.values() if state.outage and not state.outage.is_expected]
        if (outages and not is_return) or self.may_need_standby:
            return f"{self.key} is not healthy in {self.cluster}"
        if any(target in ("", name) for name in (self._usable if is_return else self.targets)):
            return ""
        problems = [hold for state in self.parts.values() for hold in state.holds]
        problems += [each for state in self.parts.values() for each in failed_drills(state, in_all=False)]
        return ": ".join(
            [f"{self.key} cannot move to {target or 'a standby'}", *(each.message for each in problems[:1])]
        )

    @property
    def _objects(self) -> tuple[str]:
        return (f"{SCHEDULES.qualified}/{self.key.name}",)

    def operation(self, target: str) -> tuple[str, Object]:
        """Return the namespace and the spec of the DataOperation that takes it there with all its writes."""
        own, *others = (Part(*key, (self.parts[key].origin,)) for key in sorted(self.parts))
        spec: Object = {"replaces": list(own.replaces)}
        spec |= {"group": [part.as_json() for part in others]} if others else {}
        if self._switches_over:
            return own.namespace, spec | {"type": Type.RESTORE.value, "schedule": own.schedule, "to": target}
        request = Request(self.cluster, target, own.namespace, self._objects, with_data=True)
        return SYSTEM_NAMESPACE, spec | spec_of(request, Settings())

    def is_moved_by(self, operation: Operation) -> bool:
        if operation.namespace != self.key.namespace:
            return False
        if operation.spec.type == Type.MOVE:
            return request_of(operation).objects == self._objects
        return operation.spec.schedule == self.key.name


def _restore_seconds(state: DataState) -> int:
    backups = [point for point in state.points if point.source == Kind.BACKUP]
    return backups[-1].seconds if backups and not state.replicas else 0
