"""Runs a simulated cluster for a test that makes each step itself."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from cluster.api.storage.replicas import Reason, Record, survival_of
from tests.fakes import virtual_time
from tests.federations.simulated.repeatable import repeatable
from tests.replicas.simulation import Simulation
from tests.replicas.worlds import World


class Cluster(Simulation):
    async def until(self, condition: Callable[[], object]) -> None:
        for _ in range(90):
            await asyncio.sleep(1)
            self.tick()
            if condition():
                return
        pytest.fail(str(self.records()))

    async def wait(self, seconds: int) -> None:
        for _ in range(seconds):
            await self.until(lambda: True)

    async def replicated(self) -> Record:
        """Return the record of the only volume, once it would survive its node."""
        await self.until(lambda: self.reason() == Reason.REPLICATED)
        [record] = self.records().values()
        return record

    def reason(self) -> str:
        return next((survival.reason for survival in map(survival_of, self.claims()) if survival), "")

    def set_power(self, node: str, *, on: bool) -> None:
        self.faults["power", node] = int(not on)
        self.follow_faults()

    async def lose_node(self) -> tuple[str, str]:
        """Return the volume and its former node, once the Pod runs on another one."""
        await self.until(lambda: self.reason() == Reason.REPLICATED)
        [(volume, record)] = self.records().items()
        self.hosts[record.node].disk.directories[volume].write(1)
        self.set_power(record.node, on=False)
        await self.until(lambda: self.hosts[record.replica].processes)
        return volume, record.node


def run(story: Callable[[Cluster], Awaitable[None]], folder, world: World | None = None) -> None:
    async def main():
        async with (cluster := Cluster(world or World(3, 3), folder)).running():
            await story(cluster)

    with repeatable(0):
        virtual_time.run(main(), 1_800_000_000.0)
