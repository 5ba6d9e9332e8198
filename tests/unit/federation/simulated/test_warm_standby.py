"""A warm standby, and moves with instant copies. tests/soak/test_data_histories.py draws such events at random."""

import asyncio
import base64
import datetime as dt
from types import SimpleNamespace

import msgspec
import pytest

from cluster.api.resources import SECRETS
from cluster.client.informer import Informer
from cluster.clock import monotonic, utc_now
from cluster.data.applications.contents import contents_of
from cluster.data.copies.instant.copies import Listing, Unavailable
from cluster.data.copies.instant.relay import Relay
from cluster.data.kinds import SCHEDULES
from cluster.data.standbys.record import StandbyCopy, decode_copy
from cluster.machinery.objects import Key
from federation.api.records.state import DataState
from federation.api.resources import CLUSTERS, DATA_OPERATIONS, PROPAGATION_POLICIES
from federation.applications.decisions.places import MAX_WAIT
from federation.applications.standby.updates import WarmStandbys
from federation.applications.status.summary import data_summary
from federation.errors import FederateError
from federation.host.deletions import discard, find_deletion
from tests.federations.simulated.data_history import MOVED, POLICY, SCHEDULE, application, running_application
from tests.federations.simulated.data_sites import CLAIM, FILE, NAME, NAMESPACE
from tests.federations.simulated.stack import background
from tests.federations.simulated.staged_application import put
from tests.long_runs import long_run


def status_of(history):
    return data_summary(Key(NAMESPACE, NAME), msgspec.convert(history.data, DataState), utc_now())


async def until_true(condition, what, seconds=120):
    for _ in range(seconds):
        if condition():
            return
        await asyncio.sleep(1)
    raise AssertionError(what)


async def warm_in(history, name):
    def is_warm():
        standby = status_of(history)["standby"]
        return standby["cluster"] == name and standby["time"] and standby["ageSeconds"] < 3 and not standby["message"]

    await asyncio.sleep(3)
    await until_true(is_warm, f"{name} is warm: {status_of(history)}")


async def taken_over_by(history, name):
    site = history.sites[name]
    await until_true(lambda: history.owner is site and site.has_database, f"{name} takes over: {status_of(history)}")


async def test_a_long_first_copy_is_not_reported_as_a_missing_backup(tmp_path, monkeypatch):
    has_begun = asyncio.Event()

    async def endless(*_):
        has_begun.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(Relay, "send", endless)
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        await until_true(has_begun.is_set, "the first copy begins")
        await asyncio.sleep(10)
        assert status_of(history)["standby"]["message"] == "the first copy is not complete"


async def test_a_failover_starts_from_the_copy_and_the_way_back_sends_only_the_difference(tmp_path):
    async with running_application(tmp_path, warm=True, fencing=True, pulls=False) as history:
        east, west = history.sites["east"], history.sites["west"]
        history.bucket.failing_schedules = {"east"}
        await asyncio.sleep(12)
        await warm_in(history, "west")
        copied = east.volume[:-4]
        history.bucket.full_nodes = {"west"}
        await asyncio.sleep(12)
        assert [warning["reason"] for warning in status_of(history)["warnings"]].count("StandbyBehind") == 1

        diverged = east.volume
        await history.lose_power()
        await taken_over_by(history, "west")
        assert status_of(history)["lastRestore"]["copyTime"]
        assert west.volume[: len(copied)] == copied
        assert list(west.claims()) == [CLAIM]

        history.bucket.full_nodes = history.bucket.failing_schedules = set()
        await history.reconnect()
        await warm_in(history, "east")
        await until_true(lambda: status_of(history)["unmergedWrites"][0]["until"], "the old claim is unused")
        await history.commands.command("west", "east", objects=MOVED).move()
        await warm_in(history, "west")
        await history.calm_down()
        assert [node for node, base, _ in history.kubelets.transfers if not base] == ["west"]
        (kept,) = status_of(history)["unmergedWrites"]
        assert [east.claims()[name] for name in kept["claims"]] == [diverged]
        assert "record" not in east.member.get(SECRETS, f"{NAME}-standby", NAMESPACE)["data"]  # only its points stay
        copies = history.bucket.instant_copies[east.claim()["spec"]["volumeName"]]
        assert not [name for name in copies if name.startswith("move-")]

        await put(history.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=POLICY)
        await until_true(lambda: "standby" not in history.data, "the standby is removed")
        await until_true(lambda: f"{CLAIM}-standby" not in west.claims(), "its claim is deleted")
        assert f"{CLAIM}-standby" not in east.claims()
        assert not any(site.member.get(SECRETS, f"{NAME}-standby", NAMESPACE) for site in (east, west))
        copies = history.bucket.instant_copies[east.claim()["spec"]["volumeName"]]
        assert [name for name in copies if not name.startswith("backup-")] == []  # a backup may be running


@pytest.mark.parametrize(
    ("stage", "seconds"),
    [("Stopping", 20), *(pytest.param(*each, marks=long_run) for each in (("Preparing", 20), ("Stopping", 90)))],
)
async def test_a_move_outlasts_a_target_that_is_silent_for_a_while(tmp_path, stage, seconds):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        west, is_due = history.sites["west"], asyncio.Event()
        await warm_in(history, "west")
        operations = Informer(history.stack.api, DATA_OPERATIONS)
        operations.add_handler(None, lambda _, new: new.get("status", {}).get("stage") == stage and is_due.set())
        async with background(operations.run()):
            move = asyncio.create_task(history.commands.command("east", "west", objects=MOVED).move())
            await is_due.wait()
        await west.change(link=False)
        await asyncio.sleep(seconds)
        await west.change(link=True)

        if seconds < 30:
            await move
        else:
            with pytest.raises(FederateError):
                await move
            (operation,) = (await history.stack.api.list(DATA_OPERATIONS))["items"]
            assert "Warning: west has not responded since" in "".join(operation["status"]["move"]["log"])
        await taken_over_by(history, "west" if seconds < 30 else "east")
        history.check()


@long_run
@pytest.mark.parametrize("bucket", ["newer", "damaged", "down"])
async def test_a_failover_takes_the_newest_of_copy_and_backup(tmp_path, bucket):
    async with running_application(tmp_path, warm=True, pulls=False, has_probes=True) as history:
        await warm_in(history, "west")
        await history.stack.stop_manager()
        known = history.bucket.snapshots()
        await asyncio.sleep(30)
        await history.lose_power()
        for snapshot in history.bucket.snapshots():
            snapshot.is_damaged = bucket == "damaged" and snapshot not in known and "record" not in snapshot.tags
        history.bucket.is_down = bucket == "down"
        await history.stack.start_manager()

        await taken_over_by(history, "west")
        assert bool(status_of(history)["lastRestore"]["copyTime"]) == (bucket != "newer")
        history.check()


@long_run
async def test_the_standby_keeps_its_copy_of_an_emptied_volume(tmp_path):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        east = history.sites["east"]
        (east.folder(east.claim()) / "large").write_bytes(bytes(100_000))
        await asyncio.sleep(40)
        await warm_in(history, "west")
        before = east.volume
        for name in ("large", FILE):
            (east.folder(east.claim()) / name).unlink()
        await asyncio.sleep(40)
        assert "StandbyBehind" in [warning["reason"] for warning in status_of(history)["warnings"]]
        assert history.sites["west"].copies()[-1][: len(before) - 4] == before[:-4]

        await put(history.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec={**POLICY, "failover": {}})
        await until_true(lambda: any(history.sites["west"].claims().values()), "the copy outlasts the policy")


@long_run
async def test_the_standby_of_a_deleted_schedule_is_removed_when_the_deletion_is_final(tmp_path):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        await warm_in(history, "west")
        await history.stack.tenant.delete(SCHEDULES, NAME, namespace=NAMESPACE)
        await asyncio.sleep(20)
        assert history.sites["west"].copies()
        await history.restart()
        await discard(history.stack.api, await find_deletion(history.stack.api, NAMESPACE))
        await until_true(lambda: not history.sites["west"].claims(), "the standby's claim is deleted")
        assert not history.sites["west"].member.get(SECRETS, f"{NAME}-standby", NAMESPACE)


@long_run
@pytest.mark.parametrize("lacking", ["class", "kubelet"])
async def test_without_instant_copies_the_status_says_why_and_a_failover_restores_a_backup(tmp_path, lacking):
    manifests = list(application(fencing=False, warm=lacking == "kubelet", has_web=False))
    manifests[0][1]["spec"]["failover"]["data"]["warmStandby"] = {}
    async with running_application(tmp_path, warm=True, pulls=False, manifests=manifests) as history:
        request, why = history.kubelets.request, "too old" if lacking == "kubelet" else "has no instant copies"

        async def old_in_west(client, method, path, params):
            if "/west/" in path:
                raise Unavailable("the kubelet of node west is too old for instant copies")
            return await request(client, method, path, params)

        history.kubelets.request = old_in_west
        await asyncio.sleep(20)
        (cold,) = [warning for warning in status_of(history)["warnings"] if warning["reason"] == "StandbyCold"]
        assert why in cold["message"]
        await history.lose_power()
        await taken_over_by(history, "west")
        assert not status_of(history)["lastRestore"]["copyTime"]
        history.check()


@long_run
async def test_a_copy_that_a_failover_could_not_use_is_kept(tmp_path):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        west = history.sites["west"]
        history.bucket.failing_schedules = {"east"}
        await asyncio.sleep(20)
        await warm_in(history, "west")
        await history.stack.api.patch(CLUSTERS, "west", {"spec": {"taints": [{"key": "busy", "effect": "NoSchedule"}]}})
        await asyncio.sleep(3)
        await history.lose_power()
        (copy,) = west.copies()[-1:]
        await until_true(
            lambda: history.owner is history.sites["north"], "the wait for the copy ends", MAX_WAIT.seconds
        )
        await taken_over_by(history, "north")
        assert status_of(history)["standby"]["message"] == "no standby that has a node is available"

        await history.stack.api.patch(CLUSTERS, "west", {"spec": {"taints": None}})
        await warm_in(history, "west")
        await asyncio.sleep(65)
        (claims,) = [kept["claims"] for kept in status_of(history)["unmergedWrites"] if kept["cluster"] == "west"]
        assert [west.claims()[name] for name in claims] == [copy]


@long_run
async def test_the_recorded_copy_exists_after_each_step_of_an_update(tmp_path):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        west, request, found = history.sites["west"], history.kubelets.request, []
        await warm_in(history, "west")

        def look(*_):
            record = west.member.get(SECRETS, f"{NAME}-standby", NAMESPACE)["data"]["record"]
            copy = decode_copy(base64.b64decode(record), "the record")
            found.append((copy.name, copy.name in history.bucket.instant_copies[copy.volumes[CLAIM]]))

        async def looking(*arguments):
            try:
                return await request(*arguments)
            finally:
                look()

        history.kubelets.request = looking
        west.member.api.store.listeners.append(look)
        await asyncio.sleep(16)
        assert len(set(found)) > 2
        assert all(exists for _, exists in found)


@long_run
@pytest.mark.parametrize("changes", [1, 4, 9])
async def test_another_leader_finishes_a_failover_from_the_copy(tmp_path, changes):
    manifests = application(fencing=False, warm=True, has_web=False, spec={**SCHEDULE, "secrets": ["key"]})
    async with running_application(tmp_path, warm=True, pulls=False, manifests=manifests) as history:
        east, west, seen, is_due = history.sites["east"], history.sites["west"], [], asyncio.Event()
        metadata = {"name": "key", "namespace": NAMESPACE}
        east.member.put(SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"key": "MQ=="}})
        history.bucket.failing_schedules = {"east"}
        await asyncio.sleep(12)
        await warm_in(history, "west")

        def count(change):
            if change.place[1] in ("persistentvolumeclaims", "persistentvolumes"):
                seen.append(change)
                if len(seen) == changes:
                    is_due.set()

        west.member.api.store.listeners.append(count)
        await history.lose_power()
        await is_due.wait()
        await history.restart()

        await taken_over_by(history, "west")
        assert status_of(history)["lastRestore"]["copyTime"]
        assert list(west.claims()) == [CLAIM]
        assert west.member.get(SECRETS, "key", NAMESPACE)["data"] == {"key": "MQ=="}
        assert contents_of(west.claim()).has(contents_of(east.claim()).id, 1)
        history.check()


@pytest.mark.parametrize(
    ("sequence", "second", "is_newer"),
    [(7, 90, True), (8, 20, True), (8, 40, False), (8, 5, False), (12, 20, False)],
    ids=["known", "began-before", "began-after", "clock-set-back", "many-since"],
)
def test_a_clock_decides_only_about_a_backup_that_ran_during_the_copy(sequence, second, is_newer):
    def at(second):
        return dt.datetime.fromtimestamp(second, dt.UTC)

    times = {"time": at(0), "source_time": at(30), "backup_time": at(10)}
    copy = StandbyCopy(name="standby-1-a", origin="east-1", sequence=7, claims={}, contents={}, volumes={}, **times)
    assert copy.is_newer_than(sequence, at(second)) == is_newer


async def test_all_claims_share_the_bandwidth():
    async def names(_claim):
        return []

    async def listing(_claim):
        return Listing([])

    async def send(*_, key, position):
        yield bytes(50_000)

    async def receive(*arguments, key):
        received.extend([len(chunk) async for chunk in arguments[-1]])

    copies = SimpleNamespace(names=names, listing=listing, send=send, receive=receive)
    received, began = [], monotonic()
    relay = Relay(copies, copies, 10_000)
    await asyncio.gather(relay.send("a", "a", "copy"), relay.send("b", "b", "copy"))
    assert (sum(received), max(received), round(monotonic() - began)) == (100_000, 1000, 10)  # in virtual time


@pytest.mark.parametrize("is_undone", [False, True])
async def test_deletions_can_end_while_another_standby_is_removed(is_undone):
    keys, schedules, removed = [Key("a", "a"), Key("b", "b")], [], []

    class Standbys(WarmStandbys):
        async def forget(self, key, *_):
            removed.append(key)
            if is_undone:
                schedules.extend(keys)
            else:
                self._sites.clear()

    standbys = Standbys(SimpleNamespace(schedules=lambda: schedules, deleted_claims=lambda _: {}), None, None)
    standbys._sites = dict.fromkeys(keys, ("east", "west"))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(standbys.run(), 60)
    assert len(removed) == 1
