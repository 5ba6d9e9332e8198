"""A node's volume limit can change while its driver runs. A pod over the limit fails with a reason."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.client.rest import WatchEvent
from cluster.kubelet.csi.volume_limits import VolumeLimits
from cluster.kubelet.volumes.volume import NodeFull, NotAttached
from cluster.machinery.objects import Object
from tests.csi_driver import NAME, DirectoryDriver
from tests.unit.kubelet.csi.kubelet_side import Api, claim, kubelet, pod
from tests.waiting import TIMEOUT

EXHAUSTED, INTERNAL = 8, 13
SOON = 0.01  # seconds; real clusters use at least 10


class ApiWithLimits(Api):
    """Stores the CSINode, the CSIDriver and a failed attachment."""

    def __init__(self, period: float | None, code: int = EXHAUSTED) -> None:
        super().__init__()
        self.code, self.drivers = code, list[Object]()
        self.changes: asyncio.Queue[float | None] = asyncio.Queue()
        self._version, self._period = 1, period
        self._updated = asyncio.Event()

    def _driver(self) -> Object:
        spec = {"nodeAllocatableUpdatePeriodSeconds": self._period}
        return {"metadata": {"name": NAME, "uid": "d", "resourceVersion": str(self._version)}, "spec": spec}

    async def get(self, resource: Any, name: str, **how: object) -> Object:
        match resource.plural:
            case "csinodes":
                return {"metadata": {"name": name}, "spec": {"drivers": self.drivers}}
            case "csidrivers":
                return self._driver()
            case "volumeattachments":
                error = {"message": "no capacity", "errorCode": self.code}
                return {"metadata": {"name": name}, "status": {"attached": False, "attachError": error}}
            case _:
                return await super().get(resource, name, **how)

    async def update(self, _: Any, changed: Object) -> Object:
        self.drivers = changed["spec"]["drivers"]
        self._updated.set()
        return changed

    async def list(self, *_: Any, **__: Any) -> Object:
        return {"items": [self._driver()], "metadata": {"resourceVersion": "1"}}

    async def watch(self, *_: Any, **__: Any) -> AsyncIterator[WatchEvent]:
        while True:
            self._period = await self.changes.get()
            self._version += 1
            yield WatchEvent("MODIFIED", self._driver())

    @property
    def limit(self) -> int | None:
        [entry] = self.drivers
        return (entry.get("allocatable") or {}).get("count")

    async def until_limit(self, expected: int | None) -> None:
        async with asyncio.timeout(TIMEOUT):
            while self.limit != expected:
                self._updated.clear()
                await self._updated.wait()


async def test_limit_is_refreshed_at_the_configured_period(directory: Path) -> None:
    api = ApiWithLimits(SOON)
    async with DirectoryDriver(directory, mounts=False).running() as driver, kubelet(directory, api, driver) as service:
        before = dict(api.drivers[0])
        assert api.limit == 7
        following = asyncio.create_task(VolumeLimits(api, service.drivers).run())  # type: ignore[arg-type]
        for most, reported in ((3, 3), (0, None), (5, 5)):
            driver.most = most
            await api.until_limit(reported)
        assert {**api.drivers[0], "allocatable": None} == {**before, "allocatable": None}

        api.changes.put_nowait(None)
        await asyncio.sleep(5 * SOON)
        driver.most = 9
        await asyncio.sleep(5 * SOON)
        assert api.limit == 5
        api.changes.put_nowait(SOON)
        await api.until_limit(9)
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)


@pytest.mark.parametrize(
    ("period", "code", "fault", "limit"),
    [(60, EXHAUSTED, NodeFull, 2), (None, EXHAUSTED, NotAttached, 7), (60, INTERNAL, NotAttached, 7)],
    ids=["follows its limit", "does not", "another error"],
)
async def test_limit_is_refreshed_immediately_when_exhausted(
    directory: Path, period: float | None, code: int, fault: type[Exception], limit: int
) -> None:
    api = ApiWithLimits(period, code)
    async with DirectoryDriver(directory, mounts=False).running() as driver, kubelet(directory, api, driver) as service:
        driver.most = 2
        with pytest.raises(fault, match="volume disk-1 is not attached: no capacity"):
            await service.volumes.claimed(pod("p1"), claim("Filesystem"))
        assert api.limit == limit
        await service.volumes.tear_down("p1")
        assert driver.refusals == []
    assert api.in_use == []
