"""Leader election when the store is full or responds late."""

import asyncio
from typing import Any

import pytest

from cluster.client.leader_election import ElectionSettings, LeaderElector, LeadershipLost
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Conflict, ServiceUnavailable
from tests.fakes import virtual_time


class FullStore:
    """Serves one Lease and accepts writes until it is full."""

    def __init__(self) -> None:
        self.lease: Object = {"metadata": {"name": "x"}, "spec": {}}
        self.full = False

    async def get(self, *_: Any, **__: Any) -> Object:
        return self.lease

    async def update(self, _: Any, lease: Object) -> Object:
        if self.full:
            raise ServiceUnavailable("database space exceeded", code=507, reason="InternalError")
        self.lease = lease
        return lease


@pytest.mark.parametrize("keeps", [True, False])
def test_leader_keeps_lease_on_full_store_only_if_configured(keeps: bool) -> None:
    store = FullStore()
    settings = ElectionSettings(lease_duration=0.3, renew_deadline=0.2, retry_period=0.05, keeps_when_full=keeps)
    elector = LeaderElector(store, namespace="n", name="x", identity="me", settings=settings)  # type: ignore[arg-type]

    async def lead() -> None:
        store.full = True
        await asyncio.sleep(0.6)
        store.full = False

    if keeps:
        virtual_time.run(elector.run(lead))
    else:
        with pytest.raises(LeadershipLost):
            virtual_time.run(elector.run(lead))


def test_follower_cannot_acquire_lease_on_full_store() -> None:
    store = FullStore()
    store.lease["spec"] = {"holderIdentity": "other", "leaseDurationSeconds": 1}
    store.full = True
    settings = ElectionSettings(lease_duration=0.3, renew_deadline=0.2, retry_period=0.05, keeps_when_full=True)
    elector = LeaderElector(store, namespace="n", name="x", identity="me", settings=settings)  # type: ignore[arg-type]

    async def follow() -> None:
        async with asyncio.timeout(60):
            await elector.run(lambda: pytest.fail("the follower acquired the Lease"))

    with pytest.raises(TimeoutError):
        virtual_time.run(follow())


class LateStore:
    """Serves one Lease and never responds to its second write."""

    def __init__(self) -> None:
        self.lease: Object = {"metadata": {"name": "x", "resourceVersion": "0"}, "spec": {}}
        self.is_late = asyncio.Event()

    async def get(self, *_: Any, **__: Any) -> Object:
        return self.lease

    async def update(self, _: Any, lease: Object) -> Object:
        version = int(self.lease["metadata"]["resourceVersion"])
        if int(lease["metadata"]["resourceVersion"]) != version:
            raise Conflict("the object has been modified")
        self.lease = {**lease, "metadata": {"name": "x", "resourceVersion": str(version + 1)}}
        if version == 1:
            self.is_late.set()
            await asyncio.Event().wait()
        return self.lease


@pytest.mark.parametrize(("meanwhile", "left"), [("me", ""), ("other", "other")])
def test_lease_is_released_when_cancelled_during_renewal(meanwhile: str, left: str) -> None:
    store = LateStore()
    settings = ElectionSettings(lease_duration=30, renew_deadline=20, retry_period=0.01)
    elector = LeaderElector(store, namespace="n", name="x", identity="me", settings=settings)  # type: ignore[arg-type]

    async def lead() -> None:
        await store.is_late.wait()
        store.lease["spec"]["holderIdentity"] = meanwhile

    virtual_time.run(elector.run(lead))
    assert store.lease["spec"]["holderIdentity"] == left


class RestartingStore(FullStore):
    """Refuses connections for a time, and needs 0.3 s for each response."""

    def __init__(self) -> None:
        super().__init__()
        self.back_at = 0.0

    async def get(self, *_: Any, **__: Any) -> Object:
        if asyncio.get_running_loop().time() < self.back_at:
            raise ServiceUnavailable("connection refused")
        await asyncio.sleep(0.3)
        return self.lease


@pytest.mark.parametrize(("outage", "kept"), [(8.5, True), (10.5, False)])
def test_leader_survives_an_outage_that_ends_before_the_renew_deadline(outage: float, kept: bool) -> None:
    async def play() -> bool:
        store = RestartingStore()
        elector = LeaderElector(store, namespace="n", name="x", identity="me", settings=ElectionSettings())  # type: ignore[arg-type]

        async def lead() -> None:
            store.back_at = asyncio.get_running_loop().time() + outage
            await asyncio.sleep(30)

        try:
            await elector.run(lead)
        except LeadershipLost:
            return False
        return True

    assert virtual_time.run(play()) is kept
