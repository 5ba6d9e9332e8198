"""What the backups of an idle application ask of a real bucket, and how a failover counts their age."""

import asyncio
import dataclasses
import mmap

import pytest

from cluster.clock import utc_now
from cluster.data.kinds import SCHEDULES
from cluster.machinery.timestamps import parse_time
from federation.api.records.current_copies import current_copies
from tests.fakes import virtual_time
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_protection import change_spec
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import FILE, NAME, NAMESPACE
from tests.federations.simulated.generator.histories import History
from tests.federations.simulated.generator.run import run_history
from tests.federations.simulated.generator.shapes import SMALL
from tests.real_schedules import MORNING, counted_store, let_files_settle, scheduled_site

pytestmark = pytest.mark.timeout(600)


def test_backups_download_no_history_and_idle_ones_write_only_a_lock(tmp_path):
    with counted_store(tmp_path) as store:
        virtual_time.run(live(store), MORNING)


async def live(store):
    async def takes_new_backup():
        before = site.status["lastBackup"]
        store.take_requests()
        await site.backups()
        assert site.status["lastBackup"]["time"] > before["time"], site.status
        return site.status["lastBackup"]["name"] != before["name"]

    def saved():
        return store.restic("dump", f"--path={path.parent}", "latest", str(path))

    async with scheduled_site(store, retention={"last": 20}) as site:
        path = site.folder(site.claim()) / FILE
        assert not await takes_new_backup()
        assert {folder for kind, folder in store.take_requests() if kind == "writes"} == {"locks"}

        with path.open("r+b") as file, mmap.mmap(file.fileno(), 1) as memory:
            for byte in (b"a", b"b"):
                memory[:] = byte
                let_files_settle()
                assert await takes_new_backup()
                assert not store.take_requests().keys() & {("reads", "snapshots"), ("reads", "index")}
                assert saved()[:1] == byte
                assert not await takes_new_backup()

        for lost in ("index/", "snapshots/", ""):
            store.delete(lost)
            assert await takes_new_backup()
            assert saved() == path.read_bytes()
        assert site.reason("RepositoryIntact") == "Emptied"


async def fail_over_after_idling(app, before, seconds):
    """Return the record of a failover whose backup is older than the accepted loss, except for its confirmations."""
    app.east.is_idle = True
    await change_spec(app.history, schedule="@every 30s")
    await asyncio.sleep(seconds + 60)
    schedule, status = app.east.member.get(SCHEDULES, NAMESPACE, NAMESPACE)["status"], await app.status()
    assert (utc_now() - parse_time(schedule["backups"][-1]["time"])).total_seconds() > seconds
    assert status["state"] == "Protected"
    await app.east.change(power=False)
    restored = (await app.runs_in(app.west, before))["lastRestore"]
    assert app.has_all_writes(app.west)
    assert (parse_time(schedule["lastBackup"]["time"]) - parse_time(restored["lostSince"])).total_seconds() < 45
    return restored


@protected_scenario(manifests.stateful_set(NAME, 1), warm=False, loss_seconds=180)
async def test_a_failover_counts_the_loss_from_the_last_confirmation(app, before):
    assert not (await fail_over_after_idling(app, before, 200))["copyTime"]


@protected_scenario(manifests.stateful_set(NAME, 1))
async def test_a_confirmed_backup_does_not_displace_a_current_copy(app, before):
    assert (await fail_over_after_idling(app, before, 45))["copyTime"]


@protected_scenario(manifests.stateful_set(NAME, 1))
async def test_a_reader_finds_the_confirmation_of_a_copy_that_was_just_replaced(app, before):
    app.east.is_idle = True
    await asyncio.sleep(60)
    old = app.history.data["standby"]["copy"]
    app.east.is_idle = False
    await asyncio.sleep(2)
    app.east.is_idle = True

    def confirmed():
        return {copy for cluster in app.history.clusters() for copy in current_copies(cluster)}

    await app.until(lambda _: confirmed() - {old})
    assert old in confirmed()
    await app.until(lambda _: old not in confirmed())


def test_a_history_with_confirmed_backups_holds_all_properties():
    shape = dataclasses.replace(SMALL, fencing=True, copy_seconds=30)
    run_history(History(["idle 200", "wait 50", "lose_volume", "wait 30", "repair"], shape))
