"""A node whose recovery points are taken on request, with a clock of the test's own."""

import datetime as dt

from cluster.api.storage.expected_volumes import Expect, ExpectedVolume
from cluster.data.copies.instant.node_copies import NodeCopies
from cluster.data.points.series import time_of
from tests.copies.sites import MIB

START, MINUTE, DAY = dt.datetime(2027, 1, 1, tzinfo=dt.UTC), dt.timedelta(minutes=1), 86400


class Node:
    def __init__(self, site):
        self.site, self.now, self.expected = site, START, {}

    async def add(self, claim, mebibytes=64, namespace="shop", seconds=DAY):
        files = await self.site.make(claim, mebibytes * MIB)
        await self.expect(claim, ExpectedVolume(Expect.NEEDED, f"{namespace}/{claim}", points=seconds))
        return files

    async def expect(self, claim, volume):
        self.expected[f"pvc-{claim}"] = volume
        await self.site.disks.expect("node", self.expected)

    async def tick(self, minutes=1):
        self.now += minutes * MINUTE
        await self.site.client.request("GET", "/minute", params={"due": self.now.isoformat()})

    async def read(self, claim):
        return (await NodeCopies(self.site.client, "node").points([f"pvc-{claim}"]))[f"pvc-{claim}"]

    async def minutes(self, claim):
        return [(time_of(point.name) - START) // MINUTE for point in (await self.read(claim)).points]
