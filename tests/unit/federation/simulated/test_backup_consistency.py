"""A backup takes the best consistency that it can, and one whose files changed while they were read is not good."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.controller_manager.backups import schedule_run
from cluster.data.applications.changes.creation import Author
from cluster.data.applications.hooks import annotation
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import copy_object
from tests.data_problems import messages
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.backup_commands import provision_backup
from tests.federations.simulated.backup_sites import backup_sites, saved
from tests.federations.simulated.data_copies import CLASS
from tests.federations.simulated.data_sites import CLAIM, FILE, NAME, NAMESPACE
from tests.federations.templates import stateful_set

HOOKS = {annotation("pre", "command"): "pre", annotation("post", "command"): "post"}


async def start_with_hooks(site, hooks, *, is_instant=False):
    spec = copy_object(stateful_set(NAME, 1))["spec"]
    spec["template"]["metadata"]["annotations"] = hooks
    if is_instant:
        await site.client.create(STORAGE_CLASSES, CLASS)
        spec["volumeClaimTemplates"][0]["spec"]["storageClassName"] = CLASS["metadata"]["name"]
    await site.create(STATEFUL_SETS, NAME, spec=spec)
    await site.until(lambda: site.has_database and len(site.volume) > 2)


def marks_in(bucket):
    final = [each for each in bucket.snapshots() if "preliminary" not in each.tags]
    return [data for each in final for path, data in each.files.items() if path.endswith("/mark")]


async def test_a_command_fails_if_files_changed_unless_the_user_chose_live(tmp_path):
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        await east.start_database()
        bucket.changing_claims = {CLAIM}
        refusal = await provision_backup(east, "create", code=1)
        [torn] = saved(bucket)
        for part in (f"{torn} was saved, but is not good", f"{CLAIM} changed", "move-volume", "--consistency live"):
            assert part in " ".join(refusal.split())
        assert f"not good: files of claim {CLAIM} changed" in await provision_backup(east, "list")
        assert f"--backup {torn}" in " ".join((await provision_backup(west, "restore", code=1)).split())

        await provision_backup(east, "create", "--consistency=live")
        [chosen] = saved(bucket).keys() - {torn}
        await provision_backup(east, "create", code=1)
        [newest] = saved(bucket).keys() - {torn, chosen}

        output = await provision_backup(west, "restore")
        assert f"Restored backup {chosen}" in output
        assert f"the later backup {newest} is not used" in output.partition("Restored backup")[2]
        output = await provision_backup(west, "restore", "--backup", newest, "--overwrite")
        assert f"backup {newest} is not good" in output


async def test_a_schedule_keeps_the_last_good_backup_and_reports_the_others(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.start_database()
        await east.add_claim("files", "a")
        await east.schedule(retention={"last": 1})
        assert "only if none changes" in await messages(east.client, "BackupMayNotRestore")
        bucket.changing_claims = {CLAIM}
        await east.until(lambda: east.reason("Consistent") == "FilesChanged")
        good = east.status["lastBackup"]
        await east.backups(3)

        newest = east.status["inconsistentBackup"]["name"]
        assert (east.status["lastBackup"], east.reason("Ready")) == (good, "FilesChanged")
        assert set(saved(bucket)) == {good["name"], newest}
        assert ([each["name"] for each in east.status["backups"]], east.status["backupCount"]) == ([good["name"]], 2)
        problem = await messages(east.client, "ApplicationBackupFailed", "east")
        assert f"provision nodes move-volume east {NAMESPACE}/{CLAIM} --storage-class instant" in problem
        assert f"{CLAIM} changed while they were read. The last good backup is from {good['time']}" in problem
        assert "set spec.consistency to Live" in problem
        assert f'hanse_backup_failed{{namespace="{NAMESPACE}",schedule="{NAME}"}} 1' in "".join(
            schedule_run.FAILED.samples()
        )

        await east.edit(SCHEDULES, schedule="@yearly")
        await asyncio.sleep(30)
        newest = east.status["inconsistentBackup"]["name"]
        for spec, name in (({}, good["name"]), ({"claims": ["files"]}, newest), ({"acceptInconsistent": True}, newest)):
            assert (await east.restore(dryRun=True, **spec))["backup"]["name"] == name

        await east.edit(SCHEDULES, consistency="Live")
        await east.until(lambda: east.reason("Consistent") == "Consistent")
        assert "inconsistentBackup" not in east.status
        assert list(saved(bucket)) == [east.status["lastBackup"]["name"]]


async def test_an_emptied_claim_is_noticed_without_any_good_backup(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.add_claim(CLAIM, "1\n")
        bucket.changing_claims = {CLAIM}
        await east.schedule(retention={"last": 1})
        (east.folder(east.claim(CLAIM)) / FILE).unlink()
        await east.backups(4)

        assert (east.reason("Continuous"), "lastBackup" in east.status) == ("ClaimEmptied", False)
        assert saved(bucket)[east.status["inconsistentBackup"]["name"]]


@pytest.mark.parametrize("level", ["", "live", "hooks", "instant"])
@pytest.mark.parametrize("is_instant", [False, True])
async def test_the_files_are_from_between_the_hooks(tmp_path, level, is_instant):
    async with backup_sites(tmp_path, "east", has_instant_copies=True) as (bucket, east):
        await start_with_hooks(east, HOOKS, is_instant=is_instant)
        mark, calls = east.folder(east.claim(CLAIM)) / "mark", []
        bucket.run_hook = lambda _, command: calls.append(command[0]) or mark.write_text(command[0]) * 0
        bucket.changing_claims = {CLAIM} if is_instant else set()
        words = ["--consistency", level] if level else []
        if level == "instant" and not is_instant:
            await provision_backup(east, "create", *words, code=1)
            assert not calls
            return

        await provision_backup(east, "create", *words)

        marks = marks_in(bucket)
        assert (calls, marks) == (["pre", "post"], [b"pre"])
        shown = (level or ("instant" if is_instant else "hooks")).replace("hooks", "")
        assert f"  {shown and f'{shown}+'}hooks  " in await provision_backup(east, "list")


async def test_hooks_span_an_instant_and_another_claim(tmp_path):
    async with backup_sites(tmp_path, "east", has_instant_copies=True) as (bucket, east):
        await start_with_hooks(
            east, {"hook.backup.velero.io/command": "pre", annotation("post", "command"): "post"}, is_instant=True
        )
        await east.add_claim("files", "a")
        marks = [east.folder(east.claim(name)) / "mark" for name in (CLAIM, "files")]
        bucket.run_hook = lambda _, command: sum(mark.write_text(command[0]) for mark in marks) * 0
        bucket.changing_claims = {CLAIM}

        await provision_backup(east, "create")

        found = marks_in(bucket)
        assert found == [b"pre", b"pre"]
        bucket.changing_claims = {CLAIM, "files"}
        assert "files of claim files changed" in " ".join((await provision_backup(east, "create", code=1)).split())


@pytest.mark.parametrize("phase", ["pre", "post"])
async def test_a_failed_hook_leaves_a_copy_that_is_not_good(tmp_path, phase):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await start_with_hooks(east, HOOKS)
        calls = []
        bucket.run_hook = lambda _, command: calls.append(command[0]) or int(command[0] == phase)

        status = await east.schedule(schedule="@yearly")

        assert (calls, east.reason("Consistent"), "lastBackup" in status) == (["pre", "post"], "HookFailed", False)
        assert f"the {phase} hook of Pod db-0 failed" in await messages(east.client, "ApplicationBackupFailed")
        assert "was saved" not in await provision_backup(east, "create", "--consistency=hooks", code=1)
        tolerant = {annotation(phase, "on-error"): "Continue"}
        await east.edit(STATEFUL_SETS, template={"metadata": {"annotations": tolerant}})
        await asyncio.sleep(15)
        assert f"warning: the {phase} hook" in await provision_backup(east, "create")


async def test_the_status_names_a_volume_that_backups_leave_out(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        spec = copy_object(stateful_set(NAME, 0))["spec"]
        spec["template"]["spec"]["volumes"] = [{"name": "share", "nfs": {"server": "files", "path": "/"}}]
        await east.create(STATEFUL_SETS, NAME, spec=spec)
        await east.schedule()

        assert "share of StatefulSet db is not a claim" in await messages(east.client, "BackupMayNotRestore")


async def test_the_schedule_command_says_which_claims_are_read_in_place(tmp_path, monkeypatch):
    monkeypatch.setattr(Author, "may", AsyncMock(return_value=True))  # the fake member has no access reviews
    async with backup_sites(tmp_path, "east", has_instant_copies=True) as (_, east):
        await east.start_database()
        output = await provision_backup(east, "schedule", "--cron=@daily", "--no-verify")
        assert f"only if none changes meanwhile: claim {CLAIM}" in output


@pytest.mark.parametrize("ends", [False, True])
async def test_a_schedule_repeats_an_inconsistent_backup_a_few_times(tmp_path, ends):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.add_claim(CLAIM, "1\n")
        bucket.changing_claims = {CLAIM}
        await east.schedule(schedule="@every 24h")
        if ends:
            bucket.changing_claims = set()
        await asyncio.sleep(5400)

        assert east.status["lastBackup" if ends else "inconsistentBackup"]["sequence"] == (2 if ends else 4)
