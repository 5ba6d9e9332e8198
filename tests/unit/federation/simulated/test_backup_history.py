"""The backup controller decides by the history of real files, in clusters without a federation."""

import asyncio

import pytest

from cluster.api.resources import PODS
from cluster.data.applications.changes.claims import record_copy
from cluster.data.backups.catalog import delete_backup
from cluster.data.kinds import BEFORE_STOP, CLAIMS, RETAINED, RETENTION_SCOPE, SCHEDULES
from tests.data_problems import data_problems, messages
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.backup_sites import REPOSITORY, backup_sites, saved
from tests.federations.simulated.data_sites import CLAIM, FILE, NAME, NAMESPACE

OWN = {"claimTemplates": ["data-db"]}


async def empty_volume(site):
    await site.stop_database()
    (site.folder(site.claim()) / FILE).unlink()
    await site.backups(2)
    await site.edit(STATEFUL_SETS, replicas=1)


async def replace_directory(site):
    folder = site.folder(site.claim())
    folder.rename(folder.with_name("old disk"))
    folder.mkdir()


async def replace_claim(site):
    site.destroy_volume()


@pytest.mark.parametrize(
    ("accident", "reason"),
    [(replace_claim, "ClaimReplaced"), (empty_volume, "ClaimEmptied"), (replace_directory, "ClaimEmptied")],
)
async def test_new_contents_never_displace_the_last_good_backup(tmp_path, accident, reason):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.start_database()
        await east.schedule(retention={"last": 1})
        await accident(east)
        await east.backups(4)

        good = east.status["lastBackup"]["name"]
        assert (east.reason("Continuous"), saved(bucket)[good][0]) == (reason, 0)
        assert good in await messages(east.client, "ApplicationDataReplaced")
        assert saved(bucket).keys() == {good, east.status["unrelatedBackup"]["name"]}
        assert (await east.restore(dryRun=True))["backup"]["name"] == good

        await east.edit(SCHEDULES, replaces=good)
        await east.backups(3)
        assert (east.reason("Continuous"), east.status.get("unrelatedBackup")) == ("Continuous", None)
        assert saved(bucket).keys() == {good, east.status["lastBackup"]["name"]}

        east.destroy_volume()
        await east.backups(3)
        assert east.reason("Continuous") == "ClaimReplaced", "the acceptance acts once"


async def test_replaced_claim_is_reported_before_the_next_backup_and_until_it_is_restored(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        first = (await east.schedule(schedule="@yearly"))["lastBackup"]
        east.destroy_volume()
        await east.until(lambda: east.reason("Continuous") == "ClaimReplaced")

        status = await east.restore(existingData="SetAside", stopWorkloads=True, **OWN)

        await east.until(lambda: east.reason("Continuous") == "Continuous" and east.has_database)
        assert east.volume[0] == 0
        await east.until(lambda: east.status["lastBackup"]["contents"] != first["contents"])
        assert east.claims()[status["setAside"][0]][0] > 0


async def test_backup_without_a_needed_claim_is_not_good(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database(replicas=2)
        await east.schedule()
        await east.edit(STATEFUL_SETS, replicas=1)
        await asyncio.sleep(3)
        east.nodes.delete(CLAIMS, east.claim("data-db-1"))
        await east.backups(2)
        assert (east.reason("Continuous"), east.status["lastBackup"]["claims"]) == ("Continuous", [CLAIM])

        await east.stop_database()
        east.destroy_volume()
        await east.backups(2)
        assert (east.reason("Continuous"), east.status["lastBackup"]["claims"]) == ("ClaimMissing", [CLAIM])


async def test_clock_that_was_ahead_changes_neither_retention_nor_the_restore(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.start_database()
        east.clock_error = 7200
        await east.schedule()
        await east.backups(2)
        east.clock_error = 0
        await east.backups(3)

        last = east.status["lastBackup"]
        assert sorted(saved(bucket).values())[-1] == saved(bucket)[last["name"]]
        assert len(saved(bucket)) == 2
        assert (await east.restore(dryRun=True, minSequence=last["sequence"]))["phase"] == "Completed"
        assert (await east.restore(dryRun=True, minSequence=1000))["reason"] == "Outdated"


async def test_repository_says_which_line_is_current(tmp_path):
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        assert (await west.restore(dryRun=True))["reason"] == "NoBackup"
        await east.start_database()
        await east.add_claim("cache", "1")
        assert (await east.schedule(origin="east-1", generation=1, **OWN))["lastBackup"]["claims"] == [CLAIM]
        await west.restore(**OWN)
        await west.start_database()
        await west.schedule(origin="west-2", generation=2, schedule="@yearly", **OWN)
        await east.backups(2)

        assert (east.reason("Current"), west.reason("Current")) == ("Superseded", "Current")
        for site, present in ((east, []), (west, [CLAIM])):
            status = await site.restore(dryRun=True)
            assert (status["backup"]["origin"], status["presentClaims"]) == ("west-2", present)

        await east.edit(SCHEDULES, origin="east-3", generation=3)
        await east.until(lambda: east.status.get("unrelatedBackup"))
        assert east.status["currentLine"]["origin"] == "west-2", "a new origin does not make stale data current"

        await east.edit(SCHEDULES, origin="east-2", generation=2, replaces="west-2")
        await east.until(lambda: east.reason("Current") == "Forked")
        assert (await west.restore(dryRun=True))["reason"] == "Ambiguous"
        assert len(saved(bucket)) > 3


async def test_final_backup_has_every_write_and_a_copy_continues_it(tmp_path):
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        await east.start_database()
        await east.schedule(origin="east-1", generation=1)
        await east.edit(SCHEDULES, finalBackup="move-1")
        await asyncio.sleep(30)
        assert "request" not in east.status["lastBackup"]
        await east.stop_database()
        await east.until(lambda: east.status["lastBackup"].get("request") == "move-1")
        last = east.status["lastBackup"]
        assert saved(bucket)[last["name"]] == east.volume

        await west.add_claim(CLAIM, (east.folder(east.claim()) / FILE).read_text(), **{RETAINED: "true"})
        await record_copy(west.client, west.claim(), east.claim())
        assert (await west.schedule(origin="west-2", generation=2, **OWN))["currentLine"]["origin"] == "west-2"
        await asyncio.sleep(30)
        assert east.status["lastBackup"] == last


SECOND = "data-db-1"


async def two_replicas(site, **spec):
    await site.start_database(replicas=2)
    await site.until(lambda: SECOND in site.claims())
    (site.folder(site.claim(SECOND)) / FILE).write_text("7 8 9")
    return (await site.schedule(**spec))["lastBackup"]


async def replace_second_claim(site):
    uid = site.claim(SECOND)["metadata"]["uid"]
    await site.client.delete(CLAIMS, SECOND, namespace=NAMESPACE)
    await site.client.delete(PODS, "db-1", namespace=NAMESPACE)
    await site.until(lambda: SECOND in site.claims() and site.claim(SECOND)["metadata"]["uid"] != uid)
    (site.folder(site.claim(SECOND)) / FILE).write_text("1")


async def empty_second_claim(site):
    (site.folder(site.claim(SECOND)) / FILE).unlink()
    await site.backups(2)
    (site.folder(site.claim(SECOND)) / FILE).write_text("1")


@pytest.mark.parametrize("accident", [replace_second_claim, empty_second_claim])
async def test_backups_of_the_other_claims_continue_and_keep_the_last_good_files_of_a_broken_one(tmp_path, accident):
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        first = await two_replicas(east, retention={"last": 1})
        await accident(east)
        written = east.volume
        await east.backups(4)
        await east.edit(SCHEDULES, suspend=True)

        good, found = east.status["lastBackup"], east.status["unrelatedBackup"]
        assert (list(good["earlier"]), good["contents"]) == ([SECOND], first["contents"])
        assert found["broken"] == [SECOND]
        (message,) = [each["message"] for each in east.status["conditions"] if each["type"] == "Continuous"]
        assert f"Backup {good['earlierBackup']} has the last good files, and claim {SECOND}" in message
        assert saved(bucket).keys() == {good["earlierBackup"], good["name"]}

        await delete_backup(east.client, NAMESPACE, REPOSITORY, good["earlierBackup"])
        status = await west.restore()
        assert (status["backup"]["earlier"], SECOND in status["message"]) == (good["earlier"], True)
        assert (west.volume[: len(written)], west.claims()[SECOND]) == (written, (7, 8, 9))
        await west.restore(backup=found["name"], claims=[SECOND], existingData="SetAside")
        assert west.claims()[SECOND] == (1,)


@pytest.mark.parametrize("remedy", ["accept", "restore"])
async def test_a_broken_claim_continues_once_it_is_accepted_or_restored(tmp_path, remedy):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await two_replicas(east, retention={"last": 1})
        await replace_second_claim(east)
        await east.backups(3)
        earlier = east.status["lastBackup"]["earlierBackup"]
        if remedy == "accept":
            await east.edit(SCHEDULES, replaces=earlier)
        else:
            await east.restore(claims=[SECOND], existingData="SetAside", stopWorkloads=True)
        await east.backups(3)

        assert (east.reason("Continuous"), east.status.get("unrelatedBackup")) == ("Continuous", None)
        assert "earlier" not in east.status["lastBackup"]
        assert east.claims()[SECOND] == ((1,) if remedy == "accept" else (7, 8, 9))
        assert (earlier in saved(bucket)) == (remedy == "accept")

        await replace_second_claim(east)
        await east.backups(2)
        assert east.reason("Continuous") == "ClaimReplaced"


@pytest.mark.parametrize(("replicas", "earlier"), [(1, []), (2, [SECOND])])
async def test_a_final_backup_needs_only_the_claims_of_the_replicas_that_were_stopped(tmp_path, replicas, earlier):
    async with backup_sites(tmp_path, "east") as (_, east):
        await two_replicas(east, schedule="@yearly")
        await east.edit(SCHEDULES, suspend=True)
        stopped = {"metadata": {"annotations": {BEFORE_STOP: f'[["spec", "replicas"], {replicas}]'}}}
        await east.client.patch(STATEFUL_SETS, NAME, stopped, namespace=NAMESPACE)
        await east.stop_database()
        await east.client.delete(CLAIMS, SECOND, namespace=NAMESPACE)
        await east.until(lambda: not east.claim(SECOND))
        await east.edit(SCHEDULES, finalBackup="switch")
        await east.until(lambda: east.status["lastBackup"].get("request"))
        assert list(east.status["lastBackup"].get("earlier", ())) == earlier


async def test_new_claims_and_a_scale_down_start_one_backup_each(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        assert not (await east.schedule(schedule="@yearly", retention={"last": 1}))["lastBackup"]["claims"]
        await east.start_database(replicas=3)
        await east.backups()
        assert len(east.status["lastBackup"]["claims"]) == 3

        await east.edit(STATEFUL_SETS, replicas=2, persistentVolumeClaimRetentionPolicy={"whenScaled": "Delete"})
        await east.backups()
        await east.edit(STATEFUL_SETS, replicas=3)
        await east.backups()
        await asyncio.sleep(100)
        assert (east.reason("Continuous"), len(east.status["lastBackup"]["claims"])) == ("Continuous", 3)
        assert len(saved(bucket)) == 3


async def test_a_new_claim_does_not_stop_the_application(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        first = (await east.schedule(schedule="@yearly", consistency="Stopped"))["lastBackup"]
        await east.edit(STATEFUL_SETS, replicas=2)
        await asyncio.sleep(100)
        assert east.status["lastBackup"] == first


async def test_backups_of_an_earlier_origin_expire_only_with_consent(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):

        async def decide(scope):
            patch = {"metadata": {"annotations": {RETENTION_SCOPE: scope}}}
            await east.client.patch(SCHEDULES, NAME, patch, namespace=NAMESPACE)
            await east.backups(2)
            return east.reason("RetentionComplete"), east.status.get("wouldExpire"), earlier & saved(bucket).keys()

        await east.start_database()
        await east.schedule(origin="first", generation=1)
        await east.backups()
        earlier = set(saved(bucket))
        await east.edit(SCHEDULES, origin="second", generation=2)
        await east.until(lambda: len(east.status.get("wouldExpire", ())) == 2)

        assert await decide(None) == ("NeedsConsent", sorted(earlier), earlier)
        assert await decide("all") == ("InvalidScope", sorted(earlier), earlier)
        assert await decide("origin") == ("OwnOrigin", sorted(earlier), earlier)
        assert await decide("history") == ("Complete", None, set())
        assert len(saved(bucket)) == 2


async def test_status_reports_a_bucket_without_versions_and_its_emptying(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        bucket.keeps_versions = False
        await east.start_database()
        await east.schedule()
        await east.until(lambda: east.reason("VersionsProtected") == "NotVersioned")
        assert "has no versioning" in await messages(east.client, "BackupsDestructible")

        bucket.keeps_versions = True
        await east.edit(SCHEDULES, timeZone="UTC")
        await east.until(lambda: east.reason("VersionsProtected") == "Protected")
        await east.backups()
        bucket.repositories.clear()
        await east.backups(3)
        found = await data_problems(east.client, "BackupsDestructible")
        assert (east.reason("Ready"), east.reason("RepositoryIntact"), found) == (
            "Completed",
            "Emptied",
            [],
        )
        assert "provision backup rewind" in await messages(east.client, "BackupRepositoryCheckFailed")
