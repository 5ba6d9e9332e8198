"""Runs member syncs to fake members in the test process, against a real API server and with no placement controller."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator
from typing import Any

from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Conflict, NotFound
from federation.api.refs import Ref, placement_key, placement_resource, ref_of
from federation.api.resources import CLUSTERS, KIND_RULES
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.templates import Templates
from federation.controllers.member_sync.member_sync import MemberSync
from federation.controllers.member_sync.sources import Sources, informers
from federation.controllers.member_sync.status_reporter import StatusReporter
from federation.controllers.status.controller import StatusController
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.stack import Stack
from tests.integration.federation.members import entries, placement_for
from tests.waiting import TIMEOUT, until_passes

_NUMBERS = itertools.count()


def fresh_name(prefix: str) -> str:
    """Return a name that no other object has."""
    return f"{prefix}-{next(_NUMBERS)}"


class Links:
    """The test driver that `linked` yields."""

    def __init__(self, federation: ApiClient, members: dict[str, FakeMember]) -> None:
        self.federation, self.members = federation, members
        self.links: dict[str, MemberSync] = {}
        self._running: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start all propagation components except the placement controller."""
        ready = asyncio.Event()
        self._running = asyncio.create_task(self._run(ready))
        await ready.wait()

    async def stop(self) -> None:
        if self._running is not None:
            self._running.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._running

    async def _run(self, ready: asyncio.Event) -> None:
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            reading = await stack.enter_async_context(ApiClient(self.federation.config, connections=0))
            templates, read, clusters = Templates(reading), informers(reading), Informer(reading, CLUSTERS)
            sources = Sources(templates, clusters=clusters, **read)
            reporter = StatusReporter(self.federation, sources.placements, sources.cluster_placements)
            rules = Informer(reading, KIND_RULES)
            statuses = StatusController(
                self.federation,
                templates,
                sources.placements,
                sources.cluster_placements,
                clusters,
                KindRuleIndex(rules),
            )
            for run in (
                templates.run,
                reporter.run,
                statuses.run,
                *(one.run for one in (clusters, rules, *read.values())),
            ):
                tasks.create_task(run())
            await sources.wait_synced()
            for name, member in self.members.items():
                client = await stack.enter_async_context(ApiClient(member.config, connections=0))
                self.links[name] = MemberSync(name, client, sources, reporter)
                tasks.create_task(self.links[name].run())
            ready.set()

    # Test actions.

    async def place(self, template: Object, *clusters: str | Object, **spec: Any) -> None:
        """Write the Placement of an existing template. Clusters are names or entries of spec.clusters."""
        named = [{"name": one} if isinstance(one, str) else one for one in clusters]
        wanted = placement_for(template, named, **spec)
        resource, key = placement_resource(ref_of(template)), placement_key(ref_of(template))
        while True:
            try:
                existing = await self.federation.get(resource, key.name, namespace=key.namespace)
                await self.federation.update(resource, {**existing, "spec": wanted["spec"]})
            except NotFound:
                await self.federation.create(resource, wanted)
            except Conflict:
                continue
            return

    async def add_tombstones(self, template: Object, *clusters: str, **tombstone: str) -> None:
        """Replace the Placement's content with a tombstone for each cluster."""
        uid = template["metadata"]["uid"]
        await self.place(
            template, tombstones=[{"cluster": one, "uid": uid, "why": "Deleted", **tombstone} for one in clusters]
        )

    async def reported(
        self, template: Object, cluster: str, state: str, *, message: str = "", seconds: float = TIMEOUT
    ) -> Object:
        """Wait for the cluster's entry in Placement.status.clusters[] to reach a state, and return it."""

        async def check() -> Object | None:
            entry = (await entries(self.federation, template))[cluster]
            assert entry["state"] == state, entry
            assert message in entry.get("message", ""), entry
            return entry

        found: Object = await until_passes(check, f"{cluster} says {state} of {ref_of(template)}", timeout=seconds)
        return found

    async def there(self, cluster: str, resource: Resource, template: Object, **expected: Any) -> Object:
        """Wait until the member's copy exists and has the `expected` values (paths use __ for dots), and return it."""
        ref: Ref = ref_of(template)

        async def check() -> Object | None:
            found = self.members[cluster].get(resource, ref.name, ref.namespace)
            assert found is not None, f"{ref} is not in {cluster}"
            for path, value in expected.items():
                assert _at(found, path) == value, found
            return found

        copy: Object = await until_passes(check, f"{ref} is in {cluster}")
        return copy

    async def gone(self, cluster: str, resource: Resource, template: Object) -> None:
        ref = ref_of(template)

        async def check() -> bool:
            return self.members[cluster].get(resource, ref.name, ref.namespace) is None

        await until_passes(check, f"{ref} is gone from {cluster}")


def _at(obj: Any, path: str) -> Any:
    for step in path.split("__"):
        obj = obj[int(step)] if isinstance(obj, list) else (obj or {}).get(step)
    return obj


@contextlib.asynccontextmanager
async def linked(stack: Stack, *members: FakeMember, start: bool = True) -> AsyncIterator[Links]:
    """Register the members, and run a member sync for each of them during the block."""
    federation = stack.api
    async with contextlib.AsyncExitStack() as exits:
        for member in members:
            await exits.enter_async_context(member)
            spec = {"serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": member.url}]}
            cluster = {"apiVersion": CLUSTERS.api_version, "kind": "Cluster", "spec": spec}
            await federation.create(CLUSTERS, {**cluster, "metadata": {"name": member.name}})
        links = Links(federation, {member.name: member for member in members})
        try:
            if start:
                await links.start()
            yield links
        finally:
            await links.stop()
