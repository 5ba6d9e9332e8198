"""A deletion that a user requested is not a loss, and takes no protection from what remains."""

import asyncio
import contextlib
from unittest import mock

import pytest
from msgspec.structs import replace

from cluster.api.resources import DEPLOYMENTS, NAMESPACES, PODS, SECRETS
from cluster.clock import utc_now
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.backups.history.lines import last_reported
from cluster.data.deletions import records, undo as member_undo
from cluster.data.deletions.entries import Role
from cluster.data.deletions.volumes import holding_patch
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import name_of
from cluster.machinery.timestamps import format_micro_time
from federation.applications.operations.context import Context
from federation.applications.operations.deletions.controller import DeletionController
from federation.applications.operations.deletions.restoring import Restoring
from federation.errors import FederateError
from federation.host.deletions import discard, find_deletion, list_deletions, restore
from federation.host.retained import choose_all, delete_retained
from federation.membership.retention.unmerged import is_unmerged
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import NAMES
from tests.federations.simulated.data_scenarios import scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.data_workloads import DATABASES, Workloads
from tests.long_runs import long_run

WITH_CLAIM = (manifests.claim(CLAIM), manifests.deployment(NAME, claims=[CLAIM]))
WITH_BOTH = (manifests.stateful_set(NAME), manifests.claim("files"), manifests.deployment("web", claims=["files"]))


def protected(*workloads, schedule="@every 30s", **data):
    application = manifests.protected(*workloads, schedule=schedule, **data)
    options = {"names": NAMES[:2], "pulls": False, "is_checked": False, "every_claim": True}
    return scenario(manifests=application, warm="warmStandby" in data, nodes={"east": 1, "west": 1}, **options)


def deleting_its_claims():
    kind, stateful_set = manifests.stateful_set(NAME)
    stateful_set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] = "Delete"
    return kind, stateful_set


async def delete(app, *objects):
    for kind, name in objects:
        await app.tenant.delete(kind, name, namespace=NAMESPACE)
    await asyncio.sleep(15)


async def reinstall(app):
    """Return the number of the first write after that."""
    first = len(app.history.writes)
    await app.history.apply_manifests()
    await app.until(lambda _: app.east.has_database and len(app.history.writes) > first, 60)
    return first


async def assert_has_only_writes_from(first, app):
    await app.protected()
    assert app.east.volume == tuple(range(first, len(app.history.writes)))
    assert await app.results() == []


async def undo(app, **options):
    async with asyncio.timeout(100):
        return await restore(app.api, await find_deletion(app.api, NAMESPACE), lambda _: None, **options)


@protected(*WITH_CLAIM, warmStandby={}, keepDeletedSeconds=90)
async def test_a_reinstalled_application_keeps_its_new_data_through_the_expiry_and_a_site_loss(app, before):
    await app.until(lambda status: (status["standby"] or {}).get("time"))
    await delete(app, (DEPLOYMENTS, NAME), (CLAIMS, CLAIM))
    first = await reinstall(app)
    await assert_has_only_writes_from(first, app)
    assert await list_deletions(app.api)

    await asyncio.sleep(90)

    assert await list_deletions(app.api) == []
    await assert_has_only_writes_from(first, app)
    await app.history.lose_power()
    status = await app.runs_in(app.west, before)
    assert (app.west.volume[0], bool(status["lastRestore"]["copyTime"])) == (first, True)


@long_run
@protected(deleting_its_claims(), keepDeletedSeconds=0, schedule="@every 24h")
async def test_a_deletion_that_is_not_kept_starts_no_restore_but_a_later_loss_does(app, before):
    await delete(app, (STATEFUL_SETS, NAME))
    first = await reinstall(app)
    await assert_has_only_writes_from(first, app)

    app.east.destroy_volume()

    await app.runs_in(app.east, before)
    assert app.east.volume[0] == first


@long_run
@protected(manifests.database(NAME))
async def test_a_discarded_deletion_of_an_operators_database_starts_no_restore(app, before):
    await delete(app, (DATABASES, NAME))
    for claim in app.east.member.objects(CLAIMS, NAMESPACE):
        app.east.nodes.delete(CLAIMS, claim)
    await discard(app.api, await find_deletion(app.api, NAMESPACE))
    await asyncio.sleep(40)

    await assert_has_only_writes_from(await reinstall(app), app)


@long_run
@protected(manifests.stateful_set(NAME))
async def test_a_retained_claim_is_protected_again_unless_the_user_has_deleted_it_too(app, before):
    await delete(app, (STATEFUL_SETS, NAME))
    await delete_retained(app.history.commands.members["east"], await app.retained(app.east))
    await asyncio.sleep(10)
    first = await reinstall(app)
    await assert_has_only_writes_from(first, app)
    await delete(app, (STATEFUL_SETS, NAME))
    await reinstall(app)
    await asyncio.sleep(3)

    app.east.destroy_volume()

    await app.runs_in(app.east, before)
    assert app.east.volume[0] == first


def move(app, source, target):
    objects = (f"{SCHEDULES.qualified}/{app.history.schedule}",)
    return app.history.commands.command(source, target, objects=objects).move()


def assert_has_every_write(app, site):
    assert site.volume == tuple(write.number for write in app.history.writes if write.claim == CLAIM)


async def assert_undo_needs_the_move_back(app, *, is_moving):
    await delete(app, (STATEFUL_SETS, NAME))
    written, moving = app.east.volume, asyncio.create_task(move(app, "east", "west"))
    await (app.until(lambda status: status["operation"]) if is_moving else moving)

    with pytest.raises(FederateError) as refusal:
        await undo(app)

    await moving
    assert "move it back first" in refusal.value.why
    assert app.writers() == []
    await move(app, "west", "east")
    assert not await undo(app)
    await app.until(lambda _: app.writers() == ["east"] and len(app.east.volume) > len(written))
    assert_has_every_write(app, app.east)


@protected(*WITH_BOTH)
async def test_a_deleted_stateful_set_does_not_start_empty_where_the_rest_has_moved(app, before):
    await assert_undo_needs_the_move_back(app, is_moving=False)


@long_run
@protected(*WITH_BOTH)
async def test_a_deleted_stateful_set_does_not_start_empty_if_it_is_restored_during_a_move(app, before):
    await assert_undo_needs_the_move_back(app, is_moving=True)


@contextlib.asynccontextmanager
async def slow_undo(app):
    """Delete the StatefulSet, and yield the task of an undo that waits for its volumes until the block ends."""
    await delete(app, (STATEFUL_SETS, NAME))
    deletion = await find_deletion(app.api, NAMESPACE)
    with mock.patch.object(Restoring, "_restore_in", return_value="a slow member") as attempt:
        undoing = asyncio.create_task(restore(app.api, deletion, lambda _: None))
        await app.until(lambda _: attempt.called)
        yield undoing
    await asyncio.wait([undoing], timeout=200)


@protected(*WITH_BOTH)
async def test_a_move_is_rejected_until_an_undo_has_finished(app, before):
    async with slow_undo(app) as undoing:
        (refusal,) = await asyncio.gather(move(app, "east", "west"), return_exceptions=True)

    assert (undoing.result(), app.writers()) == ((), ["east"])
    assert "DataOperation undelete-" in str(refusal)
    await move(app, "east", "west")
    assert_has_every_write(app, app.west)


@long_run
@protected(*WITH_BOTH)
async def test_an_undo_waits_for_a_move_that_has_not_locked_the_data_yet(app, before):
    async def lock_late(*args):
        await asyncio.sleep(20)
        await lock_data(*args)

    lock_data = Context.lock_data
    await delete(app, (STATEFUL_SETS, NAME))
    with mock.patch.object(Context, "lock_data", autospec=True, side_effect=lock_late) as locking:
        moving = asyncio.create_task(move(app, "east", "west"))
        await app.until(lambda _: locking.called)
        with pytest.raises(FederateError) as refusal:
            await undo(app)

    await moving
    assert ("move it back first" in refusal.value.why, app.writers()) == (True, [])


def assert_has_failed_without_a_start(undoing, app):
    assert ("move it back first" in undoing.exception().why, app.writers()) == (True, [])


@long_run
@protected(*WITH_BOTH)
async def test_an_undo_fails_if_a_switchover_overtakes_it(app, before):
    async with slow_undo(app) as undoing:
        switching = asyncio.create_task(app.operate("Restore", to="west"))
        await app.until(lambda status: status["operation"])

    await switching
    assert_has_failed_without_a_start(undoing, app)
    await app.operate("Restore", to="east")
    await undo(app)
    await app.until(lambda _: app.writers() == ["east"])
    assert_has_every_write(app, app.east)


@protected(*WITH_BOTH)
async def test_a_switchover_that_overtakes_the_objects_of_an_undo_starts_nothing_on_empty_claims(app, before):
    async def create_late(restoring):
        if not switched:
            switched.append(await app.operate("Restore", to="west"))
        return await create(restoring)

    create, switched = Restoring.restore_objects, []
    await delete(app, (STATEFUL_SETS, NAME))
    with (
        mock.patch.object(Restoring, "restore_objects", autospec=True, side_effect=create_late),
        mock.patch("federation.applications.operations.deletions.steps.ATTEMPT_TIMEOUT", 600),
        pytest.raises(FederateError) as refusal,
    ):
        await undo(app)

    await asyncio.sleep(60)
    assert f"claim {CLAIM} has stayed in east" in refusal.value.why
    assert (app.writers(), app.west.claim(CLAIM)) == ([], None)
    await app.operate("Restore", to="east", waive=["AllClaims"])
    await undo(app)
    await app.until(lambda _: app.writers() == ["east"])
    assert_has_every_write(app, app.east)


@protected(manifests.database(NAME, 2))
async def test_an_operators_absent_claim_keeps_its_backup_until_the_resource_asks_for_fewer(app, before):
    async def saved_after_a_backup():
        await asyncio.sleep(70)
        schedule = app.east.member.get(SCHEDULES, app.history.schedule, NAMESPACE)
        return last_reported(schedule["status"])["claims"]

    second = f"data-{NAME}-1"
    with mock.patch.object(Workloads, "_operate", return_value={}):  # the operator is down
        app.east.nodes.delete(PODS, app.east.member.get(PODS, f"{NAME}-1", NAMESPACE))
        app.east.nodes.delete(CLAIMS, app.east.claim(second))
        assert await saved_after_a_backup() == [CLAIM, second]
        assert app.east.claim(second) is None
        await app.tenant.patch(DATABASES, NAME, {"spec": {"instances": 1}}, namespace=NAMESPACE, patch_type="merge")
        assert await saved_after_a_backup() == [CLAIM]
    await app.protected()


@long_run
@protected(*WITH_BOTH)
async def test_an_undo_does_not_delay_a_failover(app, before):
    async with slow_undo(app) as undoing:
        await app.history.lose_power()
        await app.until(lambda status: status["cluster"] == "west" and not status["operation"], 120)
        await app.east.change(power=True)

    assert_has_failed_without_a_start(undoing, app)


@long_run
@protected(*WITH_CLAIM)
async def test_a_claim_whose_deletion_was_undone_is_restored_after_a_loss(app, before):
    await delete(app, (DEPLOYMENTS, NAME), (CLAIMS, CLAIM))
    await undo(app)

    app.east.destroy_volume()

    await app.runs_in(app.east, before)
    assert app.east.volume[0] == 0


@long_run
@protected(*WITH_CLAIM, schedule="@every 24h")
async def test_a_site_loss_before_the_first_backup_of_the_new_data_waits_for_a_person(app, before):
    await delete(app, (DEPLOYMENTS, NAME), (CLAIMS, CLAIM))
    app.history.bucket.cut_off_nodes.add("east")
    await app.history.apply_manifests()
    await app.history.lose_power()
    await asyncio.sleep(90)

    assert "federate data use" in (await app.held_by("DataDeleted"))["command"]
    assert (await app.results(), app.writers()) == ([], [])
    await app.operate("Restore")
    assert f"the files from before their deletion: {CLAIM}" in (await app.runs_in(app.west, before))["message"]


@long_run
@protected(*WITH_CLAIM, warmStandby={})
async def test_a_deletion_can_be_undone_in_the_standby_after_its_site_is_lost(app, before):
    await app.until(lambda status: (status["standby"] or {}).get("time"))
    await delete(app, (DEPLOYMENTS, NAME), (CLAIMS, CLAIM))
    await app.history.lose_power()
    await asyncio.sleep(60)

    await undo(app, cluster="west")

    await app.runs_in(app.west, before)
    assert app.west.volume[0] == 0


@long_run
@protected(manifests.stateful_set(NAME, 2, when_scaled="Delete"), warmStandby={}, schedule="@every 24h")
async def test_scaling_down_and_up_again_raises_no_alarm(app, before):
    reasons = set()

    def is_protected(status):
        reasons.update(hold["reason"] for hold in status["holds"])
        return status["state"] == "Protected"

    await app.until(lambda status: (status["standby"] or {}).get("time"))
    for down in (1, 0):
        for replicas in (down, 2):
            await app.tenant.patch(STATEFUL_SETS, NAME, {"spec": {"replicas": replicas}}, namespace=NAMESPACE)
            await asyncio.sleep(6)
        await app.until(is_protected, 90)

    assert ("ClaimsChanged" in reasons, await app.results()) == (False, [])


def unmerged(site):
    return {name_of(claim) for claim in site.member.objects(CLAIMS, NAMESPACE) if is_unmerged(claim)}


async def fail_over(app, before):
    await app.history.lose_power()
    await app.runs_in(app.west, before)


@long_run
@protected(*WITH_BOTH)
async def test_writes_that_were_left_behind_are_marked_although_the_application_was_uninstalled(app, before):
    await fail_over(app, before)
    await delete(app, (STATEFUL_SETS, NAME), (DEPLOYMENTS, "web"))

    await app.east.change(power=True)

    await app.until(lambda status: [each["claims"] for each in status["unmergedWrites"]] == [[CLAIM, "files"]], 90)
    await delete(app, (SCHEDULES, NAME))
    assert (unmerged(app.east), choose_all(await app.retained(app.east))) == ({CLAIM, "files"}, [])


async def assert_outlasts_its_namespace(app, before):
    await fail_over(app, before)
    left = app.east.volume
    await app.api.delete(NAMESPACES, NAMESPACE)
    await asyncio.sleep(30)

    await app.east.change(power=True)

    await asyncio.sleep(150)
    assert await list_deletions(app.api) == []
    await delete_retained(app.history.commands.members["east"], choose_all(await app.retained(app.east)))
    await asyncio.sleep(30)
    assert any(numbers[: len(left)] == left for numbers in app.east.volumes())
    assert {each.resource.kind for each in await app.retained(app.east)} == {"PersistentVolume"}


test_left_writes_outlast_a_namespace_whose_deletion_expires = long_run(
    protected(manifests.stateful_set(NAME), keepDeletedSeconds=100)(assert_outlasts_its_namespace)
)
test_left_writes_outlast_a_namespace_whose_deletion_is_not_kept = long_run(
    protected(manifests.stateful_set(NAME), keepDeletedSeconds=0)(assert_outlasts_its_namespace)
)


async def assert_standby_survives_the_undo(app, before):
    await app.operate("Restore", to="west")
    await app.operate("Restore", to="east")
    await app.until(lambda status: status["state"] == "Protected" and (status["standby"] or {}).get("time"))
    await asyncio.sleep(130)
    points = [point["name"] for point in app.history.data["points"] if point["source"] == "Copy"]
    await app.api.delete(NAMESPACES, NAMESPACE)
    await asyncio.sleep(30)

    await undo(app)

    await app.until(lambda status: status["state"] == "Protected" and (status["standby"] or {}).get("time"), 90)
    assert points
    assert set(points) <= {point["name"] for point in app.history.data["points"]}


test_the_standby_and_its_points_survive_the_undone_deletion_of_a_restored_application = long_run(
    protected(manifests.stateful_set(NAME), warmStandby={}, schedule="@every 24h")(assert_standby_survives_the_undo)
)


@long_run
@protected(manifests.stateful_set(NAME), warmStandby={}, schedule="@every 24h")
async def test_the_standby_also_survives_if_the_deletion_has_no_generation(app, before):
    with pytest.MonkeyPatch.context() as earlier_release:
        earlier_release.setattr(DeletionController, "deleted_generation", lambda *_: 0)
        await app.history.restart()
        await assert_standby_survives_the_undo(app, before)


@long_run
@protected(*WITH_BOTH, schedule="@daily", warmStandby={})
async def test_a_restore_keeps_a_reinstalled_claim_and_the_undo_has_every_write_of_the_deleted_one(app, before):
    await asyncio.sleep(60)
    deleted = app.east.numbers("files")
    await delete(app, (DEPLOYMENTS, "web"), (CLAIMS, "files"))
    await reinstall(app)
    await asyncio.sleep(40)
    new = app.east.numbers("files")

    await app.operate("Restore")
    await undo(app)

    assert new[0] > deleted[-1]
    assert app.east.numbers("files")[: len(new)] == new
    assert deleted in [numbers[: len(deleted)] for name, numbers in app.east.claims().items() if "-before-" in name]


async def restore_after_reinstalling(app, seconds):
    """Restore before a backup has accepted the new claim. Return the writes of the deleted one, and the status."""
    await asyncio.sleep(60)
    deleted = app.east.numbers("files")
    await delete(app, (DEPLOYMENTS, "web"), (CLAIMS, "files"), (STATEFUL_SETS, NAME))
    await app.history.apply_manifests()
    await asyncio.sleep(seconds)
    database = app.east.volume

    await app.operate("Restore")

    status = await app.status()
    assert app.history.sites[status["cluster"]].volume[: len(database)] == database
    return deleted, status


async def assert_restores_the_kept_claim(app, seconds):
    deleted, status = await restore_after_reinstalling(app, seconds)

    assert (status["cluster"], app.east.numbers("files")[: len(deleted)]) == ("east", deleted)
    await app.protected()
    return deleted, status


@protected(*WITH_BOTH, schedule="@daily", warmStandby={})
async def test_a_restore_takes_a_reinstalled_claim_from_its_kept_volume_and_retains_the_new_files(app, before):
    deleted, status = await assert_restores_the_kept_claim(app, 8)

    assert "the files from before their deletion: files" in status["message"]
    (new,) = [name for name, numbers in app.east.claims().items() if "files-" in name and numbers[0] > deleted[-1]]
    assert is_unmerged(app.east.claim(new))
    await discard(app.api, await find_deletion(app.api, NAMESPACE))
    await asyncio.sleep(20)
    assert app.east.numbers("files")[: len(deleted)] == deleted


@long_run
@protected(*WITH_BOTH, schedule="@daily")
async def test_the_kept_volume_also_counts_without_a_standby_and_before_the_new_claim_has_one(app, before):
    await assert_restores_the_kept_claim(app, 0)

    await undo(app)
    await app.protected()


@long_run
@protected(*WITH_BOTH, schedule="@daily", warmStandby={}, keepDeletedSeconds=0)
async def test_a_restore_takes_a_reinstalled_claim_from_the_standby_if_its_deletion_is_not_kept(app, before):
    deleted, status = await restore_after_reinstalling(app, 8)

    assert status["cluster"] == "west"
    assert len(set(deleted).difference(app.west.numbers("files"))) <= 5


async def delete_in_member(app):
    """These members keep no deletions, so this records the claim and holds its volume."""
    member, claim = (
        app.history.commands.members["east"],
        {**app.east.claim(CLAIM), "apiVersion": "v1", "kind": CLAIMS.kind},
    )
    volume, namespace = await member.get(VOLUMES, claim["spec"]["volumeName"]), await member.get(NAMESPACES, NAMESPACE)
    where = CLAIM, NAMESPACE, namespace["metadata"]["uid"], format_micro_time(utc_now())
    entry = records.KeptObject(claim["metadata"]["uid"], "v1", CLAIMS.kind, CLAIMS.plural, *where, Role.DATA)
    await member.create(NAMESPACES, {"metadata": {"name": records.NAMESPACE}})
    await member.create(SECRETS, records.entry_secret(replace(entry, volume=name_of(volume)), claim))
    await member.patch(VOLUMES, name_of(volume), holding_patch(volume))
    await member.delete(CLAIMS, CLAIM, namespace=NAMESPACE)
    return member


async def undo_in(member, **options):
    return await member_undo.undo(member, await member_undo.find_deletion(member, NAMESPACE, "last"), print, **options)


@long_run
@pytest.mark.parametrize("workloads", [WITH_CLAIM, (manifests.stateful_set(NAME),)], ids=["claim", "template"])
def test_a_member_undoes_the_deletion_of_a_claim_that_is_still_in_use(tmp_path, workloads):
    @protected(*workloads, warmStandby={})
    async def live(app, before):
        await app.until(lambda status: (status["standby"] or {}).get("time"))
        member = await delete_in_member(app)
        await asyncio.sleep(60)
        assert (await undo_in(member)).notes == []
        await asyncio.sleep(90)
        await assert_has_only_writes_from(0, app)

    live(tmp_path)


@long_run
@pytest.mark.parametrize("workloads", [WITH_CLAIM, (manifests.stateful_set(NAME),)], ids=["claim", "template"])
def test_a_member_gets_the_last_writes_back_after_its_deleted_claim_has_caused_a_failover(tmp_path, workloads):
    @protected(*workloads, warmStandby={})
    async def live(app, before):
        await app.until(lambda status: (status["standby"] or {}).get("time"))
        volume = app.east.claim(CLAIM)["spec"]["volumeName"]
        member, written = await delete_in_member(app), app.east.volume
        await member.delete_collection(PODS, namespace=NAMESPACE)
        await app.runs_in(app.west, before)
        await asyncio.sleep(60)
        await undo_in(member, overwrite=True)
        await asyncio.sleep(90)
        await app.protected()
        assert app.west.has_database
        claims = app.east.member.objects(CLAIMS, NAMESPACE)
        [kept] = (claim for claim in claims if claim["spec"].get("volumeName") == volume)
        assert app.east.numbers(name_of(kept))[: len(written)] == written

    live(tmp_path)
