"""Restores of real files touch only what they must, in clusters without a federation."""

import asyncio
import datetime as dt
import json
import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from cluster.api.resources import CONFIG_MAPS, NAMESPACES, PODS, SECRETS, SERVICE_ACCOUNTS
from cluster.clock import utc_now
from cluster.data.applications.changes.claims import VOLUMES, set_aside
from cluster.data.applications.changes.rebinding import advance_rebinding, rebind
from cluster.data.applications.changes.session import open_session
from cluster.data.applications.changes.stopping import start_workloads, stop_workloads
from cluster.data.applications.contents import contents_of, is_lost, is_retained, lost_patch
from cluster.data.applications.hooks import annotation
from cluster.data.backups.backup import BackupRequest, back_up
from cluster.data.backups.catalog import list_backups
from cluster.data.backups.history.lines import Consistency
from cluster.data.backups.isolation.objects import preview_name
from cluster.data.backups.restore import ExistingData, RestoreRequest, restore_application
from cluster.data.backups.schedules import overlooked_hooks
from cluster.data.errors import BackupError
from cluster.data.kinds import BINDING, CLAIMS, DEFINITIONS, SCHEDULES
from cluster.machinery.labels import Selector
from cluster.machinery.objects import copy_object
from cluster.machinery.status_errors import InternalError
from tests.data_problems import messages
from tests.fakes.member.controllers import JOBS, STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests, data_machines, data_restic
from tests.federations.simulated.backup_commands import provision_backup
from tests.federations.simulated.backup_sites import REPOSITORY, backup_sites, saved
from tests.federations.simulated.data_sites import CLAIM, FILE, NAME, NAMESPACE
from tests.federations.simulated.data_workloads import DATABASE_DEFINITION, DATABASES
from tests.long_runs import long_run

RELEASED = Path(__file__).parents[3] / "released" / "backups-0.2.0.json"
RESTORE = RestoreRequest(namespace=NAMESPACE, source_namespace=NAMESPACE, repository=REPOSITORY)
OWN = {"claimTemplates": ["data-db"]}


async def test_restore_replaces_a_lost_claim_and_keeps_the_others(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        await east.add_claim("uploads", "1")
        await east.schedule(retention={"last": 1})
        lost = east.claim()
        provisioned = {"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "local.hanse.io"}}}
        await east.client.patch(VOLUMES, lost["spec"]["volumeName"], provisioned)
        await east.client.patch(CLAIMS, CLAIM, lost_patch(lost, "its host is gone"), namespace=NAMESPACE)
        (east.folder(lost) / FILE).unlink()
        (east.folder(east.claim("uploads")) / FILE).write_text("1 2")
        await east.backups(3)
        assert east.reason("Continuous") == "ClaimLost"

        await restore_application(east.client, RESTORE, print)

        await east.until(lambda: east.has_database)
        assert (east.volume[0], east.claims()["uploads"], is_lost(east.claim())) == (0, (1, 2), False)
        await east.backups(2)
        assert (east.reason("Continuous"), east.status["lastBackup"]["claims"]) == ("Continuous", [CLAIM, "uploads"])


async def test_restore_touches_only_its_own_claims_and_needs_no_writable_repository(tmp_path):
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        for site, replicas, text in ((east, 1, "1"), (west, 2, "2")):
            await site.start_database(replicas)
            await site.add_claim("cache", text)
            await site.create(SECRETS, "login", data={"password": f"{text}AAA"})
        await east.add_claim("old", "3", **{"federation.hanse.io/retained": "true"})
        assert (await east.schedule())["lastBackup"]["claims"] == ["cache", CLAIM]
        await east.change(power=False)
        await west.stop_database()
        stale = west.volume
        bucket.abandon_lock()
        bucket.is_read_only = True

        assert "nothing shows that it belongs" in (await west.restore(existingData="SetAside"))["message"]
        status = await west.restore(existingData="SetAside", secrets=["login"], **OWN)

        first, second = sorted(status["setAside"])
        assert west.claims() == {
            CLAIM: saved(bucket)[status["backup"]["name"]],
            "cache": (2,),
            first: stale,
            second: (),
        }
        assert is_retained(west.claim(first))
        assert "lacks claim data-db-1" in status["message"]
        secrets = [obj for obj in west.member.objects(SECRETS, NAMESPACE) if "password" in obj["data"]]
        assert {obj["data"]["password"]: obj["metadata"]["name"] == "login" for obj in secrets} == {
            "1AAA": True,
            "2AAA": False,
        }


async def test_rehearsal_is_suspended_and_partial_backups_need_a_choice(tmp_path):
    async with backup_sites(tmp_path, "dev", "staging") as (bucket, dev, staging):
        await dev.start_database()
        full = (await dev.schedule(schedule="@yearly"))["lastBackup"]["name"]
        lines = []
        await restore_application(staging.client, RESTORE, lines.append)
        await asyncio.sleep(30)
        assert (staging.status, list(saved(bucket))) == ({}, [full])
        assert "BackupSchedule db is suspended" in lines[-1]

        await staging.edit(SCHEDULES, suspend=False)
        await staging.until(lambda: staging.status.get("lastBackup"))
        assert (await dev.restore(dryRun=True))["backup"]["name"] == full

        await dev.create(CONFIG_MAPS, "settings")
        await dev.client.patch(CONFIG_MAPS, "settings", {"metadata": {"labels": {"a": "b"}}}, namespace=NAMESPACE)
        request = BackupRequest(namespace=NAMESPACE, repository=REPOSITORY, selector=Selector.parse("a=b"))
        partial = (await back_up(dev.client, request, print)).backup.name
        with pytest.raises(BackupError, match=f"{partial} .*no claims.*{full} .*{CLAIM}"):
            await restore_application(dev.client, RESTORE, print)


async def test_damage_is_reported_and_the_repository_is_pruned_once_a_day(tmp_path, monkeypatch):
    prunes, prune = [], data_restic.Process.prune
    monkeypatch.setattr(data_restic.Process, "prune", lambda process: prunes.append(1) or prune(process))
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        await east.start_database()
        await east.schedule(checkIntervalSeconds=15)
        await east.backups(3)
        assert (east.reason("RepositoryIntact"), prunes) == ("Checked", [])
        east.clock_error = 86400
        await east.backups(4)
        assert prunes == [1]

        await east.edit(SCHEDULES, schedule="@yearly")
        await asyncio.sleep(10)
        last = east.status["lastBackup"]["name"]
        for snapshot in bucket.snapshots():
            snapshot.is_damaged = f"name={last}" in snapshot.tags
        await east.until(lambda: east.reason("RepositoryIntact") == "Damaged")
        assert "cannot be restored" in await messages(east.client, "BackupRepositoryCheckFailed")

        status = await west.restore(existingData="SetAside", **OWN)
        assert (status["reason"], status["backup"]["name"]) == ("Damaged", last)
        status = await west.restore(existingData="SetAside", skipBackups=[last], **OWN)
        assert west.volume == saved(bucket)[status["backup"]["name"]]


async def test_backup_waits_for_a_move_and_never_starts_what_it_has_stopped(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        await east.schedule()
        workload = east.member.get(STATEFUL_SETS, NAME, NAMESPACE)
        async with open_session(east.client, NAMESPACE) as backup:
            await backup.stop([workload])
            await stop_workloads(east.client, [workload])
            await asyncio.sleep(100)
        assert (east.reason("Ready"), east.member.get(STATEFUL_SETS, NAME, NAMESPACE)["spec"]["replicas"]) == (
            "Completed",
            0,
        )
        await start_workloads(east.client, [workload])
        await east.until(lambda: east.has_database)


async def test_claim_that_names_a_foreign_volume_does_not_release_it(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.add_claim("victim", "1")
        victim = east.claim("victim")
        for name in ("stale", "stale-before"):
            await east.create(CLAIMS, name, spec=victim["spec"])

        assert not await set_aside(east.client, east.claim("stale"), "it is stale", 30, "stale-before")
        await asyncio.sleep(2)
        assert east.claims() == {"victim": (1,)}

        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "victim"}}]
        spec = {"nodeName": "east", "containers": [{"name": "main", "image": "job"}], "volumes": volumes}
        east.member.api.store.put(PODS, await east.create(PODS, "job", spec=spec) | {"status": {"phase": "Succeeded"}})
        kept = await set_aside(east.client, victim, "it is stale", 30)
        assert (east.claims(), contents_of(east.claim(kept)).id) == ({kept: (1,)}, contents_of(victim).id)


async def test_a_volume_goes_only_from_its_claim_to_one_that_names_it_and_takes_its_marks_along(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        for name in ("old", "other"):
            await east.add_claim(name, "1")
        old = await east.client.patch(CLAIMS, "old", lost_patch(east.claim("old"), "no disk"), namespace=NAMESPACE)
        new, late = [await east.create(CLAIMS, name, spec=old["spec"]) for name in ("new", "late")]
        with pytest.raises(BackupError, match="another claim has that name"):
            await rebind(east.client, old, east.claim("other"), 30)

        assert not await advance_rebinding(east.client, old, new)
        assert (contents_of(east.claim("new")).id, is_lost(east.claim("new"))) == (contents_of(old).id, True)
        await rebind(east.client, old, new, 30)
        assert BINDING not in east.claim("new")["metadata"]["annotations"]

        with pytest.raises(BackupError, match="no longer belongs to claim old"):
            await rebind(east.client, old, late, 30)
        assert (await east.client.get(VOLUMES, old["spec"]["volumeName"]))["spec"]["claimRef"]["name"] == "new"


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_schedule_and_backups_of_0_2_0_are_continued(tmp_path, is_replaced):
    """The file has the objects and the snapshots that Hanse 0.2.0 left in such a site."""
    released = json.loads(RELEASED.read_text())
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        repository = bucket.repositories[released["location"]] = data_restic.Repository("a")
        for fields in released["snapshots"]:
            files = {path: text.encode() for path, text in fields["files"].items()}
            repository.snapshots[fields["id"]] = data_restic.Snapshot(**fields | {"files": files})
        bucket.numbers = iter(range(100, 1000))
        before, last = saved(bucket), released["objects"][-1]["status"]["lastBackup"]["name"]
        assert [backup.name for backup in await list_backups(west.client, NAMESPACE, REPOSITORY)] == list(before)
        await restore_application(west.client, RESTORE, print)
        assert west.volume[: len(before[last])] == before[last]

        for kind, obj in zip((NAMESPACES, VOLUMES, CLAIMS, STATEFUL_SETS, SCHEDULES), released["objects"], strict=True):
            east.member.api.store.put(kind, obj)
        (east.folder(east.claim()) / FILE).write_text("\n".join(map(str, before[last])) + "\n")
        if is_replaced:
            east.destroy_volume()
        await east.backups(4)

        assert east.reason("Continuous") == ("ClaimReplaced" if is_replaced else "Continuous")
        assert saved(bucket).keys() & before.keys() == (before.keys() if is_replaced else set())


async def test_repository_under_the_name_of_another_namespace_is_rejected(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.start_database()
        await east.schedule()
        [(location, repository)] = bucket.repositories.items()
        bucket.repositories[location.replace(RESTORE.source_namespace, "bank")] = repository
        with pytest.raises(BackupError, match="is of namespace shop"):
            await restore_application(east.client, replace(RESTORE, source_namespace="bank"), print)


def write(site, claim, text):
    (site.folder(site.claim(claim)) / FILE).write_text(text)


async def test_one_claim_goes_back_to_a_time_and_the_printed_command_undoes_that(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        await east.add_claim("uploads", "1")
        await east.create(CONFIG_MAPS, "settings")
        (first,) = (await east.schedule(schedule="@yearly"))["backups"]
        await east.edit(SCHEDULES, suspend=True)
        write(east, "uploads", "1 2")
        await asyncio.sleep(1)
        last = (await back_up(east.client, BackupRequest(namespace=NAMESPACE, repository=REPOSITORY), print)).backup
        await east.client.delete(CONFIG_MAPS, "settings", namespace=NAMESPACE)
        pod = east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"]

        output = await provision_backup(east, "restore", "--at", last.time.isoformat(), "--claim", "uploads")

        assert f"Chose backup {first['name']}" in output
        assert east.claims()["uploads"] == (1,)
        assert east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"] == pod
        assert not east.member.get(CONFIG_MAPS, "settings", NAMESPACE)
        await provision_backup(east, *shlex.split(output.partition("run: provision backup")[2]))
        assert east.claims()["uploads"] == (1, 2)


@long_run
async def test_an_application_goes_back_to_a_time_only_with_consent(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.start_database()
        await east.add_claim("uploads", "1")
        name = (await east.schedule(schedule="@yearly"))["lastBackup"]["name"]
        await east.edit(SCHEDULES, suspend=True)
        await east.add_claim("later", "7")
        write(east, "uploads", "1 2")
        template = east.member.get(STATEFUL_SETS, NAME, NAMESPACE)["spec"]["template"]
        template["spec"]["containers"][0]["image"] = "db:next"
        await east.edit(STATEFUL_SETS, template=template)
        await asyncio.sleep(30)
        for words, code, why in (
            (("--at", "1h"), 1, f"The oldest one is {name}"),
            (("--claim", "typo"), 1, f"The backups have the claims {CLAIM}, uploads"),
            (("--at", "soon"), 2, "is not a time"),
            (("--at", "1s", "--backup", name), 2, "either --backup or --at"),
            (("--preview", "8d"), 2, "at most 7 days"),
            (("--preview", "1h", "--overwrite"), 2, "cannot be combined"),
        ):
            assert why in await provision_backup(east, "restore", *words, code=code)

        output = await provision_backup(east, "restore", "--at", "1s", answer="n", code=1)

        for part in ("keeps db:next", "claim later keeps", "stops StatefulSet db", f"claims: {CLAIM}, uploads"):
            assert part in output
        assert (east.claims()["uploads"], list(saved(bucket)), east.has_database) == ((1, 2), [name], True)
        newer = east.volume

        print(await provision_backup(east, "restore", "--at", "1s", answer="y"))

        assert (east.claims()["uploads"], east.claims()["later"]) == ((1,), (7,))
        assert newer[-1] not in east.volume
        assert [newer[-1] in numbers for numbers in saved(bucket).values()] == [False, True]
        await east.until(lambda: east.has_database)
        await east.edit(SCHEDULES, suspend=False, schedule="@every 10s")
        await east.backups(2)
        assert east.reason("Continuous") == "Continuous"
        await east.backups(2)
        listed = [entry["name"] for entry in east.status["backups"]]
        assert (name in listed, listed[-1]) == (False, east.status["lastBackup"]["name"])
        assert east.status["backupCount"] == len(listed) == 2
        await east.edit(SCHEDULES, suspend=True)

        await provision_backup(
            east, "restore", "--backup", east.status["lastBackup"]["name"], "--claim", CLAIM, "--yes"
        )
        await east.until(lambda: east.has_database)


@long_run
async def test_a_preview_shows_a_time_even_of_a_deleted_namespace(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        await east.add_claim("uploads", "1")
        await east.schedule(schedule="@yearly")
        preview = preview_name(NAMESPACE)
        for is_deleted in (False, True):
            began = utc_now().replace(microsecond=0)
            output = await provision_backup(east, "restore", "--at", "now", "--preview", "2h", "--json")

            until = dt.datetime.fromisoformat(json.loads(output.splitlines()[-1])["preview"]["until"])
            assert began <= until - dt.timedelta(hours=2) <= utc_now()
            assert (east.folder(east.member.get(CLAIMS, "uploads", preview)) / FILE).read_text() == "1"
            if not is_deleted:
                assert not east.member.get(SECRETS, "repository", preview)
                await provision_backup(east, "restore", "--at", "1h", "--preview", "2h", code=1)
                assert east.member.get(PODS, f"{NAME}-0", preview)
                await east.client.delete(NAMESPACES, NAMESPACE)
                await east.until(lambda: not east.member.get(NAMESPACES, NAMESPACE))
        await provision_backup(east, "restore", "--preview", "0")
        await east.until(lambda: not east.member.get(NAMESPACES, preview))


@long_run
async def test_a_backup_of_an_older_release_ends_with_its_record(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.start_database()
        taken = (await back_up(east.client, BackupRequest(namespace=NAMESPACE, repository=REPOSITORY), print)).backup
        assert [entry.until for entry in await list_backups(east.client, NAMESPACE, REPOSITORY)] == [taken.until]
        record = next(snapshot for snapshot in bucket.snapshots() if "record" in snapshot.tags)
        record.tags = [tag for tag in record.tags if not tag.startswith("until=")]
        record.time = "2031-02-03T06:05:06.123456189+02:00"  # as restic writes it
        (listed,) = await list_backups(east.client, NAMESPACE, REPOSITORY)
        assert listed.end == dt.datetime(2031, 2, 3, 4, 5, 7, tzinfo=dt.UTC)


@pytest.mark.parametrize("fault", ["APIService", "conversion webhook"])
async def test_a_backup_keeps_the_objects_that_it_cannot_read_and_says_so(tmp_path, fault):
    def fail(site, is_down):
        if fault == "APIService":
            site.lose_apis(*[DATABASES.api_version] * is_down)
        else:
            site.member.behaves.unlisted = {DATABASES.kind: InternalError("the webhook is down")} if is_down else {}

    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        for site in (east, west):
            site.member.put(DEFINITIONS, copy_object(DATABASE_DEFINITION))
        await east.start_database()
        fail(east, True)
        assert (await east.schedule(retention={"last": 1}))["lastBackup"]["claims"] == [CLAIM]
        assert (east.reason("Ready"), east.reason("Complete")) == ("Completed", "Unread")
        assert not await messages(east.client, "BackupIncomplete")

        fail(east, False)
        await east.create(DATABASES, "other", spec=manifests.database("other", 0)[1]["spec"])
        await east.backups(2)
        complete = east.status["lastBackup"]["name"]
        assert east.reason("Complete") == "Complete"
        fail(east, True)
        await east.backups(3)

        assert list(saved(bucket)) == [complete, east.status["lastBackup"]["name"]]
        problem = await messages(east.client, "BackupIncomplete")
        assert f"lacks the current objects of {DATABASES.kind}.{DATABASES.group}; it has 1 such object" in problem
        assert f"lacks {DATABASES.kind}" in await provision_backup(east, "list")
        lines = []
        await restore_application(west.client, RESTORE, lines.append, privileged=True)
        assert west.member.get(DATABASES, "other", NAMESPACE)
        assert "older than the files" in lines[1]

        fail(east, False)
        await east.backups(2)
        assert (east.reason("Complete"), len(saved(bucket))) == ("Complete", 1)


async def test_hooks_that_are_not_run_are_named(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        hooks = {annotation("pre", "command"): "sync", "post.hook.restore.velero.io/command": "load"}
        await east.edit(STATEFUL_SETS, template={"metadata": {"annotations": hooks}})
        await asyncio.sleep(15)

        result = await provision_backup(east, "create")
        await east.schedule()

        for text in (result, overlooked_hooks(east.member.get(SCHEDULES, NAME, NAMESPACE))):
            assert "backup hooks" not in text
            assert "post.hook.restore.velero.io/command of Pod db-0 are not run" in text
        stopped = await provision_backup(east, "create", "--consistency=stopped")
        assert "backup hooks of Pod db-0 are not run, because the consistency is Stopped" in stopped
        await east.edit(STATEFUL_SETS, template={"metadata": {"annotations": None}})
        await east.until(lambda: east.reason("HooksRun") == "Run")


async def test_nothing_is_stopped_while_a_job_runs_but_a_restore_stops_the_job(tmp_path, monkeypatch):
    request = BackupRequest(namespace=NAMESPACE, repository=REPOSITORY, consistency=Consistency.STOPPED)
    monkeypatch.setattr(data_machines, "JOB_SECONDS", 450)
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        east.is_idle = True
        kind, report = manifests.cron_job("report", claims=[CLAIM])
        await east.create(kind, "report", spec=report["spec"])
        await east.until(lambda: east.member.objects(JOBS, NAMESPACE))
        pod = east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"]

        with pytest.raises(BackupError, match=r"was not stopped, because after 300 s, Job report-\d+ uses a claim"):
            await back_up(east.client, request, print)
        assert east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"] == pod
        assert not east.member.get(kind, "report", NAMESPACE)["spec"].get("suspend")

        assert (await back_up(east.client, request, print)).backup.claims == (CLAIM,), "it waits for the Job's end"

        await east.until(lambda: any(job["status"].get("active") for job in east.member.objects(JOBS, NAMESPACE)))
        await restore_application(east.client, replace(RESTORE, existing_data=ExistingData.BACK_UP), print)
        assert not any(job["spec"].get("suspend") for job in east.member.objects(JOBS, NAMESPACE))


async def test_no_backup_is_taken_without_the_workloads(tmp_path):
    async with backup_sites(tmp_path, "east") as (_, east):
        await east.start_database()
        east.member.behaves.aggregated_discovery = False
        east.lose_apis("apps/v1")
        with pytest.raises(BackupError, match="the API apps/v1 is unavailable"):
            await back_up(east.client, BackupRequest(namespace=NAMESPACE, repository=REPOSITORY), print)


async def test_a_restore_names_a_dropped_data_source_and_changes_the_account_only_on_request(tmp_path):
    secrets = {"imagePullSecrets": [{"name": "registry"}]}
    _, clone = manifests.claim("files")
    clone["spec"]["dataSourceRef"] = {"apiGroup": "copies.test", "kind": "Destination", "name": "files"}
    async with backup_sites(tmp_path, "east", "west") as (_, east, west):
        await east.start_database()
        await east.create(CLAIMS, "files", spec=clone["spec"])
        await east.client.patch(SERVICE_ACCOUNTS, "default", secrets, namespace=NAMESPACE)
        await east.schedule(schedule="@yearly")

        for is_asked in (False, True):
            await west.restore(existingData="SetAside", claims=[CLAIM], defaultAccount=is_asked)
            assert (west.member.get(SERVICE_ACCOUNTS, "default", NAMESPACE).items() >= secrets.items()) == is_asked

        lines = []
        await restore_application(west.client, replace(RESTORE, existing_data=ExistingData.BACK_UP), lines.append)
        assert "claim files is restored without its data source" in "\n".join(lines)
