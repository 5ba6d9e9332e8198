"""Record when objects arrive in fake members, using store listeners to avoid polling overhead."""

import asyncio
import time
from collections.abc import Callable, Iterable
from typing import Any

import orjson

from cluster.api.resources import CONFIG_MAPS
from cluster.machinery.objects import Object
from federation.api.resources import CLUSTERS
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.store import DELETED, Change
from tests.federations.world import World


class Arrivals:
    """Tracks object arrivals. `wait(name, value)` returns once the object has that value in every member."""

    def __init__(self, members: Iterable[FakeMember], value_of: Callable[[Object], Any] | None = None) -> None:
        self._value_of = value_of or (lambda obj: (obj.get("data") or {}).get("value"))
        self._names = [member.name for member in members]
        self._seen: dict[tuple[str, Any], dict[str, float]] = {}
        self._waiting: dict[tuple[str, Any], asyncio.Event] = {}
        self.writes = 0
        for member in members:
            member.api.store.listeners.append(self._listener(member.name))

    def _listener(self, member: str) -> Callable[[Change], None]:
        def on_change(change: Change) -> None:
            if change.type == DELETED:
                return
            self.writes += 1
            what = change.stored.key.name, self._value_of(orjson.loads(change.stored.body))
            seen = self._seen.setdefault(what, {})
            seen.setdefault(member, time.perf_counter())
            if len(seen) == len(self._names) and what in self._waiting:
                self._waiting[what].set()

        return on_change

    async def wait(self, name: str, value: Any, seconds: float = 60.0) -> float:
        """Return the perf_counter time at which the last member received the value. Raises TimeoutError."""
        what = name, value
        if len(self._seen.get(what, ())) < len(self._names):
            event = self._waiting.setdefault(what, asyncio.Event())
            async with asyncio.timeout(seconds):
                await event.wait()
        return max(self._seen[what].values())


def config_map(name: str, value: str, **labels: str) -> Object:
    metadata = {"name": name, "namespace": "default", "labels": labels}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value, "fill": "x" * 800}}


def deployment(name: str, replicas: int, **labels: str) -> Object:
    chosen = {"app": name}
    container = {"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "100m"}}}
    pod = {"metadata": {"labels": chosen}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": chosen}, "template": pod}
    metadata = {"name": name, "namespace": "default", "labels": labels}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


async def settle(federation: World) -> None:
    """Wait until all members are Ready and one object has reached all of them."""
    await federation.wait_phase(*federation.members)
    arrivals = Arrivals(federation.members.values())
    await federation.api.create(CONFIG_MAPS, config_map("first", "1"))
    await arrivals.wait("first", "1")


async def revision(federation: World) -> int:
    return int((await federation.api.list(CLUSTERS, limit=1))["metadata"]["resourceVersion"])
