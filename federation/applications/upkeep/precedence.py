"""Delays routine work while a move or a failover has an application stopped in the same cluster."""

import asyncio
from collections.abc import Iterable

from cluster.clock import monotonic
from cluster.waiting import Wait
from federation.api.records.operation import Operation, Stage, Type
from federation.applications.decisions.situation import Situation

URGENT_SECONDS = 60.0
"""How long one stage of an operation has precedence. One that is stuck must not slow the other applications."""
LONGEST_DELAY, LONGEST_WAIT = 10.0, 180.0
"""The seconds for which routine work gives way, and work that no objective depends on."""
_STAGES = (Stage.STOPPING, Stage.BACKING_UP, Stage.RESTORING, Stage.SWITCHING, Stage.STARTING)


class Precedence:
    def __init__(self) -> None:
        self._began: dict[tuple[str, Stage | None], float] = {}
        self._clusters: set[str] = set()
        self._arriving: list[Operation] = []

    def update(self, operations: Iterable[Operation]) -> None:
        """Take all unfinished operations."""
        now = monotonic()
        urgent = {
            (each.uid, each.status.stage): each
            for each in operations
            if each.status.stage in _STAGES and each.spec.type not in (Type.PREVIEW, Type.UNDELETE)
        }
        self._began = {step: self._began.get(step, now) for step in urgent}
        recent = [each for step, each in urgent.items() if now < self._began[step] + URGENT_SECONDS]
        self._arriving = [each for each in recent if each.spec.type == Type.FAILOVER]
        self._clusters = {
            name for each in recent for name in (each.status.source, each.status.target, each.spec.target) if name
        }

    async def give_way(self, situation: Situation, *clusters: str) -> None:
        """Wait for the operations in these clusters, but not for so long that the application misses its objective."""
        loss = situation.objectives.loss_seconds if situation.objectives else None
        until = monotonic() + min(LONGEST_DELAY, LONGEST_DELAY if loss is None else loss / 3)
        while self._clusters.intersection(clusters) and monotonic() < until:  # noqa: ASYNC110
            await asyncio.sleep(0.5)

    async def wait_for_failovers(self, namespace: str, cluster: str) -> None:
        """Wait until the applications of other namespaces that fail over to the cluster run."""

        async def has_arrivals() -> bool:
            return any(each.status.target == cluster and namespace not in each.namespaces for each in self._arriving)

        await Wait(LONGEST_WAIT, 1).last_obstacle(has_arrivals)
