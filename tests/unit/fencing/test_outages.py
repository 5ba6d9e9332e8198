"""Real nodes and their stand-in keep an application running through outages, in virtual time."""

import asyncio
import base64
import collections
import contextlib
import contextvars
import datetime as dt
import functools
import math
import random
import re
import subprocess
import sys
import time
import types
from pathlib import Path
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import replace

from cluster.api.resources import CONFIG_MAPS, NODES, PODS, SECRETS
from cluster.clock import monotonic
from cluster.fencing import bucket
from cluster.fencing.fences import NAME, NAMESPACE, Fence, config_map_with, enforced_by, fences_in
from cluster.fencing.lease import Lease
from cluster.fencing.node import FREEZE_SECONDS, NodeFences
from cluster.fencing.renewal import Renewal
from cluster.fencing.stand_in import StandIn
from cluster.fencing.timers import SHORT, STANDARD
from cluster.fencing.witness import signed
from cluster.machinery.status_errors import Conflict, NotFound
from federation.failover.fencing.withdrawal import Withdrawal
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.long_runs import long_run
from tests.waiting import until

DAY = 86400
RELEASED = "5048e4e1"
"""Hanse 0.3.0."""
FENCE = Fence(
    namespace="default",
    name="db",
    term="one",
    selectors=("app=db",),
    repository="s3:s3.example.com/backups",
    secret_name="keys",
)
SENDER = contextvars.ContextVar("sender", default="")


def keys(key: str) -> dict:
    names = ("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
    data = dict.fromkeys(names, base64.b64encode(key.encode()).decode())
    return {"metadata": {"namespace": "default", "name": "keys"}, "data": data}


@functools.lru_cache
def parsed(url: str) -> tuple[str, str, float]:
    """Return the object's name, the access key, and when the URL expires."""
    parts = urlsplit(url)
    query = dict(parse_qsl(parts.query))
    expires = dt.datetime.fromisoformat(query["X-Amz-Date"]).timestamp() + int(query["X-Amz-Expires"])
    return parts.path.rpartition("/")[2], query["X-Amz-Credential"].partition("/")[0], expires


class R2:
    """Accepts one write a second to a key, and checks the access key and the expiry of each URL."""

    def __init__(self) -> None:
        self.objects, self.written, self.keys = {}, collections.defaultdict(lambda: -math.inf), {"first"}
        self.senders, self.writes, self.cut_off = set(), 0, set()

    async def request(self, method, url, _ca, body=b"", *, stamped=False):
        await asyncio.sleep(random.uniform(0.02, 0.4))
        self.senders.add(SENDER.get())
        if SENDER.get() in self.cut_off:
            raise bucket.BucketError("cannot reach the bucket")
        name, key, expires = parsed(url)
        if key not in self.keys or time.time() > expires:
            raise bucket.BucketError("access denied", 403)
        if method == "GET":
            return self.objects.get(name)
        if monotonic() < self.written[name] + 1:
            raise bucket.BucketError("too many requests", 429)
        self.objects[name], self.written[name], self.writes = body, monotonic(), self.writes + 1
        return b""


class Member:
    """A cluster whose programs can be started and stopped by name: `federation`, `stand-in` and each node."""

    def __init__(self, folder) -> None:
        self.folder, self.client, self.bucket = folder, MemoryClient(MemoryApi()), R2()
        self.tasks, self.fences, self.pods, self.programs = {}, {}, {}, {}
        self.running, self.frozen, self.killed, self.boots = set(), set(), [], collections.Counter()

    def start(self, *names: str) -> None:
        for name in names:
            programs = {"federation": self._confirm, "stand-in": lambda: StandIn(self.client).run()}
            context = contextvars.copy_context()
            context.run(SENDER.set, name)
            program = programs[name]() if name in programs else self._kubelet(name)
            self.tasks[name] = asyncio.create_task(program, context=context)

    async def stop(self, *names: str) -> None:
        for name in names:
            self.tasks[name].cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self.tasks.pop(name)

    async def schedule(self, node: str) -> None:
        spec = {"nodeName": node, "containers": [{"name": "db", "image": "db"}]}
        metadata = {"namespace": "default", "name": node, "labels": {"app": "db"}}
        self.pods[node] = await self.client.create(PODS, {"metadata": metadata, "spec": spec})

    async def run_on(self, node: str) -> None:
        await self.schedule(node)
        await until(lambda: self.may_start(node), f"{node} has the lease", timeout=60, interval=1)
        self.running.add(node)

    def may_start(self, node: str) -> bool:
        fences = self.fences.get(node)
        return bool(fences and fences.synced.is_set() and not fences.refusal(self.pods[node]))

    async def _confirm(self) -> None:
        while True:
            try:
                stored = await self.client.get(CONFIG_MAPS, NAME, namespace=NAMESPACE)
                [fence] = fences_in(stored).values()
                fence = await signed(self.client, replace(fence, renewals=fence.renewals + 1))
                await self.client.update(CONFIG_MAPS, config_map_with(stored, [fence]))
            except NotFound:
                await self.client.create(CONFIG_MAPS, config_map_with(None, [await signed(self.client, FENCE)]))
            except Conflict:
                continue
            await asyncio.sleep(3)

    async def _kubelet(self, node: str) -> None:
        async def running():
            return {self.pods[node]["metadata"]["uid"]} if node in self.running else set()

        async def stop(_uids):
            self.running.discard(node)
            self.killed.append(node)

        async def freeze(_uids, frozen):
            (self.frozen.add if frozen else self.frozen.discard)(node)

        self.fences[node] = self.programs.get(node, NodeFences)(
            self.client,
            node,
            self.folder / node,
            pods=lambda: [self.pods[node]] if node in self.pods else [],
            running=running,
            stop=stop,
            freeze=freeze,
            boot_id=str(self.boots[node]),
        )
        await self.fences[node].run()


def play(folder, story, nodes=("a", "b")) -> None:
    async def run() -> None:
        random.seed(1)
        member = Member(folder)
        await member.client.create(SECRETS, keys("first"))
        for node in nodes:
            await member.client.create(NODES, {"metadata": {"name": node}})
        with mock.patch.object(bucket, "request", member.bucket.request):
            member.start("stand-in", *nodes)
            try:
                await story(member)
            finally:
                await member.stop(*member.tasks)

    virtual_time.run(run())


async def lose_federation(member: Member, *nodes: str) -> None:
    member.start("federation")
    for node in nodes:
        await member.run_on(node)
    await asyncio.sleep(20)
    await member.stop("federation")


def test_only_nodes_with_pods_use_the_bucket_and_they_share_their_writes(tmp_path):
    nodes = [f"node-{number}" for number in range(22)]

    async def story(member):
        await member.stop("stand-in")
        await lose_federation(member, *nodes[:20])
        before = member.bucket.writes
        await asyncio.sleep(120)
        assert (member.killed, member.frozen, member.bucket.senders) == ([], set(), set(nodes[:20]))
        assert member.bucket.writes - before < 40
        assert all(enforced_by(node) == {"one": ""} for node in (await member.client.list(NODES))["items"])

    play(tmp_path, story, nodes)


@pytest.mark.parametrize("seconds", [300, pytest.param(7200, marks=long_run)])
@pytest.mark.parametrize(("term", "timers"), [("one", STANDARD), ("db-s1", SHORT)], ids=["standard", "short"])
def test_twenty_nodes_keep_their_leases_without_an_api_server(tmp_path, seconds, term, timers):
    async def hold(fence) -> float:
        lease, renewal, least = Lease(fence, deadline=timers.lease, confirmed=0), Renewal(monotonic), timers.lease
        while monotonic() < seconds:
            deadline = lease.deadline
            if renewal.is_due(lease):
                await renewal.renew(lease)
            least = min(least, deadline - monotonic())
            await asyncio.sleep(1)
        return least

    async def story(member):
        await member.stop("stand-in")
        fence = await signed(member.client, replace(FENCE, term=term))
        least = min(await asyncio.gather(*(hold(fence) for _ in range(20))))
        print(f"{member.bucket.writes} writes; at least {least:.1f} s of a lease were left")
        assert least > 5
        assert member.bucket.writes < 2 * seconds / timers.bucket_write

    play(tmp_path, story, ())


def test_an_outage_of_weeks_with_a_new_key_and_a_restarted_stand_in_stops_nothing(tmp_path):
    async def story(member):
        await lose_federation(member, "a")
        read_clock, days = time.time, 0

        def wall_clock():
            return read_clock() + days * DAY

        with mock.patch.object(time, "time", wall_clock):
            for days in range(0, 29, 4):
                if days == 12:
                    member.bucket.keys.add("second")
                    await member.client.update(SECRETS, keys("second"))
                    await asyncio.sleep(15)
                    member.bucket.keys.remove("first")
                await asyncio.sleep(45)
            await member.stop("stand-in")
            await asyncio.sleep(60)
            member.start("stand-in")
            await member.run_on("b")
        assert (member.killed, member.running) == ([], {"a", "b"})

    play(tmp_path, story)


@pytest.mark.parametrize("has_federation", [True, False])
def test_a_restarted_kubelet_freezes_its_pods_until_it_has_the_lease_again(tmp_path, has_federation):
    async def story(member):
        await lose_federation(member, "a")
        member.start(*["federation"] * has_federation)
        await member.stop("a")
        await asyncio.sleep(100)
        member.start("a")
        await asyncio.sleep(0.1)
        assert member.frozen == {"a"}
        await member.stop("a")
        member.start("a")
        await asyncio.sleep(2 * FREEZE_SECONDS)
        assert (member.killed, member.frozen) == ([], set())

    play(tmp_path, story)


def test_a_pod_that_is_starting_when_the_fence_arrives_continues(tmp_path):
    async def story(member):
        await member.schedule("a")
        await asyncio.sleep(1)
        assert member.may_start("a")
        member.start("federation")
        await asyncio.sleep(0.5)
        member.running.add("a")
        for _ in range(60):
            await asyncio.sleep(1)
            assert (member.killed, member.frozen) == ([], set())

    play(tmp_path, story)


@pytest.fixture
def released_node(monkeypatch):
    """Return a function that creates the NodeFences of the released version."""
    for name in ("fences", "lease", "node"):
        argv = ["git", "-C", str(Path(__file__).parent), "show", f"{RELEASED}:cluster/fencing/{name}.py"]
        source = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
        monkeypatch.setitem(sys.modules, f"released_{name}", module := types.ModuleType(f"released_{name}"))
        exec(re.sub(r"from cluster\.fencing\.", "from released_", source), vars(module))
    return lambda *arguments, freeze, **options: module.NodeFences(*arguments, **options)


@long_run
def test_a_released_node_keeps_its_lease_beside_a_new_one_and_when_it_is_upgraded(tmp_path, released_node):
    async def story(member):
        await member.stop("b")
        member.programs["b"] = released_node
        member.start("b")
        await lose_federation(member, "a", "b")
        await asyncio.sleep(100)
        await member.stop("stand-in")
        await asyncio.sleep(100)
        await member.stop("b")
        member.programs.clear()
        member.start("b")
        await asyncio.sleep(100)
        assert (member.killed, member.frozen) == ([], set())

    play(tmp_path, story)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=long_run) for seed in range(2, 20))])
def test_nothing_writes_once_the_federation_has_seen_the_lease_expire(tmp_path, seed, request):
    """
    Programs restart, nodes reboot, and each loses and regains the bucket. Nothing is revoked with odd seeds. From
    seed 10 on, one node changes between the released version and this one.
    """
    versions = [NodeFences, request.getfixturevalue("released_node")] if seed >= 10 else [NodeFences]

    async def story(member):
        chance, names, withdrawal = random.Random(seed), ["a", "b", "stand-in"], Withdrawal("id", 0)
        await lose_federation(member, "a", "b")
        expired = 0
        for second in range(400):
            await asyncio.sleep(1)
            if chance.random() < 0.05:
                await member.stop(name := chance.choice(names))
                if chance.random() < 0.3:
                    member.boots[name] += 1
                    member.running.discard(name)
                    member.frozen.discard(name)
                if name == "b" and name not in member.frozen:
                    member.programs[name] = chance.choice(versions)
                member.start(name)
            if chance.random() < 0.05:
                member.bucket.cut_off = set(chance.sample(names, chance.randint(0, 3)))
            if 150 <= second < 200 or withdrawal.is_expired:
                member.bucket.cut_off = set(names) if seed % 2 and not withdrawal.is_expired else set()
            if second == 150 and seed % 2 == 0:
                member.bucket.objects["revocation"] = b"revoked"
            member.running |= {node for node in "ab" if member.may_start(node)}
            withdrawal.record_lease(member.bucket.objects.get("lease"), monotonic(), monotonic())
            withdrawal.record_revocation(member.bucket.objects.get("revocation"), monotonic(), monotonic())
            if withdrawal.is_expired:
                member.bucket.objects.pop("revocation", None)
                assert member.running <= member.frozen
                if (expired := expired + 1) == 70:
                    break
        assert (expired, member.running) == (70, set())

    play(tmp_path, story)
