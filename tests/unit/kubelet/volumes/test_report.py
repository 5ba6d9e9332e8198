"""A problem that the kubelet finds reaches the Node, the metric and the claim's Events."""

import asyncio

from cluster.api import resources
from cluster.api.storage.volume_problems import ANNOTATION, MAX_PROBLEMS, Reason, VolumeProblem, problems_of
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.registration import NodeRegistration
from cluster.kubelet.node.status import MachineFacts
from cluster.kubelet.volumes.report import PROBLEM, VolumeReport
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.fake_runtime import FakeRuntime
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.unit.controller_manager.volumes.local_claims import add_node, ask, volume_of

SETTINGS = KubeletSettings(node_name="a")
LARGE = VolumeProblem(Reason.OVER_SIZE, "it uses 1.3 GB of 128 MiB", "pvc-1")


def report(client, found, claims=dict):
    registration = NodeRegistration(SETTINGS, MachineFacts(2, 2**32, 2**36), client, FakeRuntime())
    registration.volume_problems = VolumeReport([lambda: found], claims).collect
    return asyncio.create_task(registration.run())


def test_the_node_and_the_metric_show_a_problem_until_it_ends():
    async def play():
        client, found = MemoryClient(MemoryApi()), [LARGE]
        running = report(client, found, lambda: {"pvc-1": "shop/data"})

        async def node():
            await asyncio.sleep(SETTINGS.status_interval + 1)
            return await client.get(resources.NODES, "a")

        first = await node()
        assert [each.describe("a") for each in problems_of(first)] == [f"Claim shop/data on node a: {LARGE.message}."]
        assert ['persistentvolumeclaim="data"' in sample for sample in PROBLEM.samples()] == [True]

        found[:] = [VolumeProblem(LARGE.reason, "it uses 1.4 GB of 128 MiB", "pvc-1")]
        assert await node() == first, "a new figure waits for the next heartbeat"

        found += [VolumeProblem(Reason.VOLUME_UNKNOWN, "\udcff" * 9999, f"pvc-{n}") for n in range(2, 500)]
        found.append(VolumeProblem(Reason.DISK_FAILING, "it is read-only", is_critical=True))
        many = await node()
        assert (len(problems_of(many)), problems_of(many)[0].reason) == (MAX_PROBLEMS, Reason.DISK_FAILING)
        assert await node() == many

        many["status"]["conditions"][-1]["lastHeartbeatTime"] = "2099-01-01T00:00:00Z"
        assert not problems_of(many), "an older kubelet leaves the annotation behind"

        found.clear()
        assert ANNOTATION not in (await node())["metadata"]["annotations"]
        assert not PROBLEM.samples()
        running.cancel()

    virtual_time.run(play())


def test_an_event_warns_the_claim_but_none_on_another_node():
    async def play():
        api = MemoryApi()
        async with managed(api, "persistentvolume-binder-controller,local-volume-controller"):
            for node in "ab":
                await add_node(api, node)
                await ask(api, f"on-{node}", node)
            await settle(api)
            names = [volume_of(api, claim)["metadata"]["name"] for claim in ("on-a", "on-b")]
            registration = NodeRegistration(SETTINGS, MachineFacts(2, 2**32, 2**36), MemoryClient(api), FakeRuntime())
            registration.node = api.get(resources.NODES, "", "a")  # keeps its hostname label
            registration.volume_problems = lambda: [VolumeProblem(LARGE.reason, "too\nlarge", name) for name in names]
            running = asyncio.create_task(registration.run())
            await asyncio.sleep(600)
            running.cancel()
        warnings = [event for event in api.list(resources.EVENTS) if event["reason"] == Reason.OVER_SIZE]
        assert sorted((each["involvedObject"]["name"], each["count"]) for each in warnings) == [("a", 1), ("on-a", 1)]
        assert all(LARGE.remedy in each["message"] and "\n" not in each["message"] for each in warnings)

    virtual_time.run(play())


def test_every_reason_has_a_remedy():
    assert all(VolumeProblem(reason, "").remedy for reason in Reason)
