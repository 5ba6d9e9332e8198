"""The federation gives up an application's writes only when it is silent, not under maintenance, and has stopped."""

import asyncio
import random

import pytest

from cluster.api.resources import CONFIG_MAPS, NODES, PODS
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.leases import fences, maintenance
from cluster.data.leases.node import NodeFences
from cluster.machinery.timestamps import parse_time
from cluster.shares.turns import Slots
from federation.api.records.requests import RESTORE_IN
from federation.api.resources import CLUSTERS, DATA_OPERATIONS, PROPAGATION_POLICIES
from federation.applications.fencing import bucket_watch
from federation.applications.fencing.grants import grants_of
from federation.applications.members.access import PRIORITY_CLASSES
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_history import POLICY, SCHEDULE, DataHistory, application, running_application
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.staged_application import put
from tests.long_runs import long_run
from tests.waiting import until

OUTAGE_SECONDS = 70


async def wait(condition, what: str) -> None:
    await until(condition, what, timeout=200, interval=1)


async def wait_for_fence(history: DataHistory, name: str = "east", **short: bool) -> str:
    async def term() -> str:
        status = (await history.stack.api.get(CLUSTERS, name))["status"]
        [grant] = status.get("applications") or [{"withdrawn": "none"}]
        report = {"term": grant.get("term"), "guarded": True, **short}
        return "withdrawn" not in grant and "seal" in grant and report in status.get("fences", ()) and grant["term"]

    return await until(term, f"{name} enforces the fence", timeout=200, interval=1)


async def assert_keeps_running(history: DataHistory, seconds: int = OUTAGE_SECONDS) -> None:
    for _ in range(seconds):
        await asyncio.sleep(1)
        assert [name for name, site in history.sites.items() if site.has_database] == ["east"]


async def wait_for_failover(history: DataHistory) -> None:
    await wait(lambda: any(site.has_database for name, site in history.sites.items() if name != "east"), "a failover")


def assert_one_writer(history: DataHistory) -> None:
    sites = [write.site for write in history.writes]
    assert "east" not in sites[next(index for index, site in enumerate(sites) if site != "east") :]


@long_run
async def test_no_single_outage_stops_the_application_also_if_nothing_can_be_probed(tmp_path):
    async with running_application(tmp_path, fencing=True) as history:
        east = history.sites["east"]
        await wait_for_fence(history)

        await history.stop_api()
        await east.restart("kubelet")
        await assert_keeps_running(history)
        assert "still renew their lease" in str(history.data["holds"])
        await history.reconnect()
        await wait_for_fence(history)

        await history.stack.stop_manager()
        await assert_keeps_running(history, 40)
        await history.stack.start_manager()
        await asyncio.sleep(10)

        history.bucket.is_down = True
        await assert_keeps_running(history, 40)


@pytest.mark.parametrize("fault", ["partition", pytest.param("bucket only", marks=long_run)])
async def test_the_old_site_stops_first_and_does_not_start_again(tmp_path, fault):
    async with running_application(tmp_path, fencing=True, has_probes=True) as history:
        east = history.sites["east"]
        await wait_for_fence(history)
        await asyncio.sleep(16)  # the application answers a probe

        history.bucket.cut_off_nodes |= {"east"} if fault == "partition" else set()
        await east.change(link=False, api=False)
        await east.restart("kubelet")
        await wait_for_failover(history)

        history.bucket.cut_off_nodes.clear()
        await east.change(power=False)
        await east.change(power=True, api=True)
        await asyncio.sleep(10)
        await history.reconnect()
        await wait(lambda: not east.member.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE), "the fence is removed")
        assert_one_writer(history)


@long_run
async def test_a_bucket_that_rejects_writes_holds_a_failover(tmp_path):
    async with running_application(tmp_path, fencing=True, has_probes=True) as history:
        await wait_for_fence(history)
        await asyncio.sleep(16)
        history.bucket.is_read_only = True
        await history.lose_power()
        await wait(lambda: "cannot revoke the lease of east" in str(history.data), "the status says so")
        await asyncio.sleep(20)
        assert history.data["cluster"] == "east"

        history.bucket.is_read_only = False
        await wait_for_failover(history)


@long_run
async def test_a_canceled_revocation_begins_a_new_term_and_turning_fencing_off_stops_nothing(tmp_path):
    async with running_application(tmp_path, fencing=True, has_probes=True) as history:
        east, first = history.sites["east"], await wait_for_fence(history)
        await asyncio.sleep(16)
        await history.cut_off()
        await wait(lambda: not east.has_database, "the lease is revoked")
        await history.reconnect()
        await wait(lambda: east.has_database, "the application runs again")
        await asyncio.sleep(10)
        assert await wait_for_fence(history) != first

        await put(history.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=POLICY)
        await assert_keeps_running(history, 10)
        assert east.member.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE) is None


@long_run
async def test_removing_a_node_begins_a_new_term_and_ends_the_lease_of_a_node_that_is_cut_off(tmp_path):
    async def has_retired(term: str) -> bool:
        (grant,) = grants_of(await history.stack.api.get(CLUSTERS, "east")).values()
        return term not in (grant.term, *grant.retiring)

    async with running_application(tmp_path, fencing=True, nodes={"east": 4}) as history:
        east, first = history.sites["east"], await wait_for_fence(history)
        await wait(lambda: east.has_database, "the application runs")
        host = east.node_of()
        idle, other, _ = (name for name in east.machines if name != host)

        await east.change_node(idle, power=False)
        east.nodes.delete(NODES, east.member.get(NODES, idle))
        await assert_keeps_running(history)
        assert await has_retired(first)
        assert "cannot fence" not in str(history.data)

        second = await wait_for_fence(history)
        await east.change_node(host, link=False)
        await assert_keeps_running(history, 40)
        await east.change_node(other, power=False)
        east.nodes.delete(NODES, east.member.get(NODES, other))
        await wait(lambda: has_retired(second), "the second term has ended")
        assert not east.has_database
        await wait_for_fence(history)


@long_run
async def test_the_status_names_a_bucket_that_the_federation_cannot_write(tmp_path, monkeypatch):
    monkeypatch.setattr(bucket_watch, "TRIAL_SECONDS", 10)
    async with running_application(tmp_path, fencing=True) as history:
        await wait_for_fence(history)
        history.bucket.is_read_only = True
        await wait(lambda: "answered a PUT request" in str(history.data), "the status says so")
        history.bucket.is_read_only = False
        await wait(lambda: "answered a PUT request" not in str(history.data), "the status recovers")


@long_run
async def test_a_member_that_cannot_fence_is_reported_and_fails_over_only_on_request(tmp_path, monkeypatch):
    async def run_as_released(node: NodeFences) -> None:
        node.synced.set()
        await asyncio.Future()

    monkeypatch.setattr(NodeFences, "run", run_as_released)
    async with running_application(tmp_path, fencing=True) as history:
        await wait(lambda: "east cannot fence" in str(history.data), "the status says so")
        await history.lose_power()
        await asyncio.sleep(OUTAGE_SECONDS)
        assert history.data["cluster"] == "east"

        await history.annotate(RESTORE_IN, "west")
        await wait_for_failover(history)


@long_run
async def test_without_fencing_the_failover_waits_while_the_application_answers(tmp_path):
    async with running_application(tmp_path, has_probes=True) as history:
        await history.stop_api()
        await assert_keeps_running(history)
        assert "still answers in east" in str(history.data["holds"])

        await history.lose_power()
        await wait_for_failover(history)


@pytest.mark.parametrize("name", ["east", "north"], ids=["push", "pull"])
@long_run
async def test_announced_maintenance_delays_a_failover_until_it_expires(tmp_path, name):
    async with running_application(tmp_path, fencing=True) as history:
        site = history.sites[name]
        if name != "east":
            await history.annotate(RESTORE_IN, name)
            await wait(lambda: site.has_database, "the application has moved")
        await wait_for_fence(history, name)
        site.clock_error = 86400
        async with ApiClient(site.member.config) as client, asyncio.timeout(10):
            await maintenance.wait_received(client, await maintenance.announce(client, "test", "new disks", 80))

        await site.change(power=False)
        await asyncio.sleep(OUTAGE_SECONDS)
        assert history.data["cluster"] == name
        assert "(new disks)" in str(history.data["holds"])
        await wait(lambda: history.data["cluster"] != name, "the announcement has expired")


def quick_application(home, **settings):
    """Backups are rare, because a failover would restore one that is newer than the copy."""
    manifests = application(fencing=True, warm=True, is_quick=True, spec=SCHEDULE | {"schedule": "@every 15m"})
    return running_application(home, warm=True, has_probes=True, manifests=manifests, **settings)


@pytest.mark.parametrize("fault", ["power", pytest.param("link", marks=long_run)])
async def test_with_short_timers_the_standby_runs_within_30_seconds(tmp_path, fault):
    async with quick_application(tmp_path) as history:
        await wait_for_fence(history, short=True)
        await asyncio.sleep(35)  # the application answers a probe, and the standby has a copy
        history.bucket.cut_off_nodes.add("east")
        await history.sites["east"].change(**{fault: False})
        began = asyncio.get_running_loop().time()
        await wait_for_failover(history)

        assert 20 < round(asyncio.get_running_loop().time() - began, 3) <= 30
        assert "copyTime" in history.data["restored"]
        await asyncio.sleep(2)
        assert_one_writer(history)


@pytest.mark.parametrize(("nodes", "seconds"), [(1, 45), pytest.param(2, 55, marks=long_run)], ids=["alone", "spread"])
async def test_with_short_timers_a_dead_node_is_noticed_from_its_heartbeats(tmp_path, nodes, seconds):
    """Pods on other nodes keep their lease, so it must be revoked."""
    async with quick_application(tmp_path, nodes={"east": nodes}) as history:
        east = history.sites["east"]
        await wait_for_fence(history, short=True)
        east.nodes.add_node("east-idle")
        await asyncio.sleep(35)
        await east.change_node(east.node_of(), link=False)
        await assert_keeps_running(history, 15)
        await east.change_node(east.node_of(), link=True)
        await assert_keeps_running(history, 15)
        assert [str(each["status"]) for each in (await history.stack.api.list(DATA_OPERATIONS))["items"]] == []

        await east.change_node(east.node_of(), power=False)
        cut_at = utc_now()
        await wait_for_failover(history)

        due = parse_time(history.data["restored"]["lastContact"])  # of the first heartbeat that is missing
        assert (due - cut_at).total_seconds() <= 12, "a kubelet sends one every 10 seconds"
        assert 20 < (utc_now() - due).total_seconds() <= seconds
        assert "copyTime" in history.data["restored"]
        await asyncio.sleep(2)
        assert_one_writer(history)


@long_run
async def test_the_standby_pulls_the_image_and_takes_over_with_the_priority_of_the_pods(tmp_path, monkeypatch):
    priorities, slot = set(), Slots.slot
    monkeypatch.setattr(Slots, "slot", lambda *arguments: priorities.update(arguments[2:]) or slot(*arguments))
    async with quick_application(tmp_path) as history:
        west, tenant = history.sites["west"], history.stack.tenant
        west.nodes.change(NODES, west.member.get(NODES, "west"), "status", images=[{"names": ["other.test/other:1"]}])
        await history.stack.api.create(PRIORITY_CLASSES, {"metadata": {"name": "urgent"}, "value": 1234})
        database = await tenant.get(STATEFUL_SETS, NAME, namespace=NAMESPACE)
        (pod := database["spec"]["template"]["spec"])["priorityClassName"] = "urgent"
        pod["containers"][0]["image"] = "registry.test/db:2"
        await tenant.update(STATEFUL_SETS, database)

        async with ApiClient(west.member.config) as client:

            async def is_pulled():
                specs = [each["spec"] for each in (await client.list(PODS, namespace=NAMESPACE))["items"]]
                return ("west", "registry.test/db:2") in [
                    (spec.get("nodeName"), spec["containers"][0]["image"]) for spec in specs
                ]

            await wait(is_pulled, "a Pod pulls the new image in west")
        assert not west.has_database
        await wait_for_fence(history, short=True)
        await asyncio.sleep(35)
        history.bucket.cut_off_nodes.add("east")
        await history.sites["east"].change(power=False)
        await wait_for_failover(history)

    assert 1234 in priorities


@long_run
async def test_a_slow_restart_of_the_api_server_starts_no_failover_with_short_timers(tmp_path):
    async with quick_application(tmp_path) as history:
        await wait_for_fence(history, short=True)
        await asyncio.sleep(35)
        await history.sites["east"].change(api=False)
        await assert_keeps_running(history, 28)
        await history.sites["east"].change(api=True)
        await assert_keeps_running(history, 20)
        assert not (await history.stack.api.list(DATA_OPERATIONS))["items"]


@long_run
async def test_short_timers_ride_out_lost_links_and_restarts(tmp_path):
    async with quick_application(tmp_path) as history:
        east, chance = history.sites["east"], random.Random(1)
        await wait_for_fence(history, short=True)
        end = asyncio.get_running_loop().time() + 600
        while asyncio.get_running_loop().time() < end:
            match fault := chance.choice(("link", "link", "api", "kubelet", "controller", "federation")):
                case "link" | "api":
                    history.bucket.cut_off_nodes |= {"east"} if fault == "link" else set()
                    await east.change(**{fault: False})
                    await assert_keeps_running(history, 10)
                    history.bucket.cut_off_nodes.clear()
                    await east.change(**{fault: True})
                case "federation":
                    await history.restart()
                case _:
                    await east.restart(fault)
            await assert_keeps_running(history, chance.randint(10, 30))
        assert len(east.started) == len(east.processes())
        assert not (await history.stack.api.list(DATA_OPERATIONS))["items"]


@long_run
async def test_changing_the_timers_stops_nothing(tmp_path):
    async with running_application(tmp_path, fencing=True) as history:
        for is_quick in (True, False):
            _, policy = next(application(fencing=True, is_quick=is_quick))
            await put(history.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, **policy)
            await assert_keeps_running(history)
            await wait_for_fence(history, **({"short": True} if is_quick else {}))
