"""The usual changes to an application keep working after `federate protect`, and after its conversion."""

import asyncio
import contextlib
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cluster.api.resources import DEPLOYMENTS, NAMESPACES, PODS
from cluster.api.storage.classes import INSTANT_CLASS, LOCAL_SUBVOLUME, STORAGE_CLASSES
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.contents import contents_of, contents_patch, copy_of
from cluster.data.applications.conversion import REPLACED_CLASS, converted_classes
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import Forbidden, Invalid
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.applications.command.options import Options
from federation.applications.upkeep.conversions import RecordConversions
from federation.errors import WrongInputError
from federation.membership.fleet import Fleet
from federation.membership.storage_classes import provide_class
from federation.upgrades.from_0_4 import converted_claims
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import MOVED, NAMES, starting_application
from tests.federations.simulated.data_protection import BUCKET, install, lasting_pods, protect, protector
from tests.federations.simulated.data_scenarios import Application, protected_scenario, scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.stack import forget_version
from tests.federations.simulated.staged_application import put
from tests.long_runs import long_run


def chart(*claims, replicas=1, storage_class="local", size="1Gi"):
    """Return a database, and two web servers that share the claims."""
    objects = [manifests.stateful_set(NAME, replicas, when_scaled="Delete"), *map(manifests.shared_claim, claims)]
    (template,) = objects[0][1]["spec"]["volumeClaimTemplates"]
    template["spec"] = manifests.storage(size)
    for claim in (template, *(obj for _, obj in objects[1:])):
        del claim["spec"]["storageClassName"]
        claim["spec"] |= {"storageClassName": storage_class} if storage_class else {}
    return [*objects, manifests.deployment("web", 2, claims=claims)]


async def upgrade(app, objects):
    for kind, manifest in objects:
        await app.api.apply(kind, manifests.in_namespace(kind, manifest), field_manager="helm")
    await asyncio.sleep(15)


class Conversion:
    """Leaves the claims as `provision nodes move-volume` does. Without `marks`, it is that of 0.4.0."""

    def __init__(self, site, *, marks):
        self._site, self._marks = site, marks

    async def downtimes(self, _cluster, _namespace, names):
        return dict.fromkeys(names, "a restart")

    async def convert(self, _cluster, _namespace, names):
        for claim in map(self._site.claim, names):
            volume = self._site.member.get(VOLUMES, claim["spec"]["volumeName"])
            marks = {REPLACED_CLASS: claim["spec"].get("storageClassName", "local")} if self._marks else {}
            marks |= contents_patch(claim, copy_of(contents_of(claim)))["metadata"]["annotations"]
            self._site.nodes.change(VOLUMES, volume, "spec", local={"path": f"/disk/{LOCAL_SUBVOLUME}"})
            self._site.nodes.change(CLAIMS, claim, "spec", storageClassName=INSTANT_CLASS)
            marks = {key: value for key, value in marks.items() if value}
            self._site.nodes.change(CLAIMS, claim, "metadata", annotations=annotations_of(claim) | marks)


@contextlib.asynccontextmanager
async def installed(home, objects):
    settings = {"names": NAMES[:2], "nodes": dict.fromkeys(NAMES[:2], 2), "pulls": False, "is_checked": False}
    async with starting_application(home, manifests=(), warm=True, every_claim=True, **settings) as history:
        await install(history, objects)
        history.schedule = NAMESPACE
        await history.watch_placement()
        yield Application(history)


async def convert(app, *, marks=True):
    command = replace(await protector(app.history, []), converter=Conversion(app.east, marks=marks))
    await command.protect(Options(namespace=NAMESPACE, bucket=BUCKET, convert=True, drills=False), 600)


async def mark_conversions(app):
    """Do what `federate upgrade` does for the claims that 0.4.0 has converted."""
    await forget_version(app.api)
    members = {name: SimpleNamespace(client=client) for name, client in app.history.commands.members.items()}
    fleet = Fleet(app.api, {name_of(each): each for each in await list_all(app.api, CLUSTERS)}, members)
    for change in await converted_claims.check(fleet):
        await change.record()
    assert await converted_claims.check(fleet) == []


async def is_warm_with(app, *claims):
    """Wait until the standby's copy has exactly these claims, and require that every object is applied."""

    def has_copy(status):
        standby = app.history.data.get("standby") or {}
        return (
            status["state"] == "Protected"
            and not standby.get("message")
            and {*standby.get("contents", ())} == {*claims}
        )

    status = await app.until(has_copy)
    reports = [each for placed in await list_all(app.api, PLACEMENTS) for each in placed["status"].get("clusters", ())]
    assert [report for report in reports if report["state"] in ("Conflict", "Failed")] == []
    return status


def nodes_of_web(site):
    return [each.pod["spec"]["nodeName"] for each in site.processes() if name_of(each.pod).startswith("web")]


@pytest.mark.parametrize(
    ("storage_class", "is_federated", "marks"),
    [
        ("local", False, True),
        pytest.param("local", True, True, marks=long_run),
        pytest.param("", False, True, marks=long_run),
        pytest.param("local", False, False, marks=long_run, id="by 0.4.0"),
        pytest.param("", True, False, marks=long_run, id="without a class by 0.4.0"),
    ],
)
async def test_an_unchanged_chart_gets_instant_copies_in_both_sites(tmp_path, storage_class, is_federated, marks):
    async with installed(tmp_path, chart("files", storage_class=storage_class)) as app:
        if is_federated:
            await protect(app.history, drills=False)
        await convert(app, marks=marks)
        if not marks:
            await mark_conversions(app)
            await app.until(lambda _: converted_classes(app.east.member.get(NAMESPACES, NAMESPACE)))
        await upgrade(app, chart("files", "a", replicas=2, storage_class=storage_class))
        before = await is_warm_with(app, CLAIM, "data-db-1", "files", "a")

        await app.east.change(power=False)
        await app.runs_in(app.west, before)
        await app.east.change(power=True)
        await upgrade(app, chart("files", "a", replicas=3, storage_class=storage_class))
        await is_warm_with(app, CLAIM, "data-db-1", "data-db-2", "files", "a")
        assert nodes_of_web(app.west) == [app.west.node_of("files")] * 2

        await app.history.commands.command("west", "east", objects=MOVED).move()
        await upgrade(app, chart("files", "a", replicas=4, storage_class=storage_class))
        await is_warm_with(app, *(f"data-db-{number}" for number in range(4)), "files", "a")
        assert nodes_of_web(app.east) == [app.east.node_of("files")] * 2
        assert app.east.numbers("files")[0] == app.west.numbers("files")[0]


async def test_a_conversion_ends_only_when_new_claims_get_instant_copies(tmp_path, monkeypatch):
    record = RecordConversions.run

    async def record_late(*arguments):
        await asyncio.sleep(30)
        return await record(*arguments)

    monkeypatch.setattr(RecordConversions, "run", record_late)
    async with installed(tmp_path, chart("files")[1:]) as app:
        await protect(app.history, drills=False)
        await convert(app)
        await upgrade(app, chart("files", "a")[1:])
        assert app.east.claim("a")["spec"]["storageClassName"] == INSTANT_CLASS


async def test_a_plain_claim_that_an_earlier_release_has_converted_can_name_either_class(tmp_path):
    async with installed(tmp_path, chart("files")[1:]) as app:

        async def name_class(name):
            await upgrade(app, chart("files", storage_class=name)[1:])

        await convert(app, marks=False)
        await mark_conversions(app)
        await asyncio.sleep(65)
        assert converted_classes(app.west.member.get(NAMESPACES, NAMESPACE)) == {"local"}

        for name in ("local", INSTANT_CLASS, "", INSTANT_CLASS, "local"):
            await name_class(name)
            await is_warm_with(app, "files")
        with pytest.raises(Invalid, match="immutable"):
            await name_class("fast")


async def test_a_manifest_alone_converts_no_claim(tmp_path):
    async with installed(tmp_path, chart("files")) as app:
        await protect(app.history, drills=False)
        with pytest.raises(Forbidden, match="federate protect shop --convert"):
            await upgrade(app, chart("files", storage_class=INSTANT_CLASS)[1:])
        assert converted_classes(await app.api.get(NAMESPACES, NAMESPACE)) == set()


def deleting_its_claims(**values):
    objects = chart("files", replicas=2, storage_class=INSTANT_CLASS, **values)
    objects[0][1]["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] = "Delete"
    return objects


def claims_in(site):
    claims = site.member.objects(CLAIMS, NAMESPACE)
    return {
        name_of(each): (each["metadata"]["uid"], each["spec"]["resources"]["requests"]["storage"]) for each in claims
    }


async def orphan(app, kind, name, seconds):
    await app.api.delete(kind, name, namespace=NAMESPACE, options={"propagationPolicy": "Orphan"})
    await asyncio.sleep(seconds)


@protected_scenario(*deleting_its_claims(), drills=False)
async def test_the_volumes_of_a_stateful_set_grow_in_both_sites_without_a_restart(app, before):
    pods, claims = lasting_pods(app.history), [claims_in(site) for site in (app.east, app.west)]
    app.east.is_idle = True
    app.east.nodes.change(CLAIMS, app.east.claim(), "spec", resources={"requests": {"storage": "2Gi"}})

    for size, seconds in (("2Gi", 1), ("3Gi", 120)):
        await orphan(app, STATEFUL_SETS, NAME, seconds)
        assert seconds == 1 or CLAIM in (await app.held_by("OtherClaims"))["message"]
        assert seconds == 1 or "NotFederated" in [hold["reason"] for hold in (await app.status())["holds"]]
        await upgrade(app, deleting_its_claims(size=size))
        await is_warm_with(app, CLAIM, "data-db-1", "files")
        await asyncio.sleep(35)

        for site, old in zip((app.east, app.west), claims, strict=True):
            assert claims_in(site) == {name: (uid, size if "data" in name else "1Gi") for name, (uid, _) in old.items()}
        assert (lasting_pods(app.history), await app.results()) == (pods, [])

    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    assert app.west.volume[: len(app.east.volume)] == app.east.volume


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_an_application_whose_only_workload_is_orphaned_is_at_risk_until_it_is_taken_over(app, before):
    await orphan(app, STATEFUL_SETS, NAME, 40)

    hold = await app.held_by("NotFederated")
    assert ((await app.status())["state"], hold["command"]) == ("AtRisk", f"federate protect {NAMESPACE}")
    await protect(app.history, drills=False)
    await app.protected()


@protected_scenario(*chart("files"), drills=False)
async def test_an_orphan_is_replaced_only_if_it_differs_and_no_one_has_changed_it(app, before):
    database, _, web = map(manifests.with_instant_copies, chart("files"))
    uid = app.east.member.get(STATEFUL_SETS, NAME, NAMESPACE)["metadata"]["uid"]
    await orphan(app, STATEFUL_SETS, NAME, 5)
    await orphan(app, DEPLOYMENTS, "web", 5)
    app.east.nodes.change(DEPLOYMENTS, app.east.member.get(DEPLOYMENTS, "web", NAMESPACE), "spec", minReadySeconds=5)
    web[1]["spec"]["minReadySeconds"] = 9

    await upgrade(app, [database, web])

    placements = {each["spec"]["template"]["kind"]: each for each in await list_all(app.api, PLACEMENTS, NAMESPACE)}
    states = [placements[kind.kind]["status"]["clusters"][0]["state"] for kind in (STATEFUL_SETS, DEPLOYMENTS)]
    assert states == ["Applied", "Conflict"]
    assert app.east.member.get(STATEFUL_SETS, NAME, NAMESPACE)["metadata"]["uid"] == uid
    assert app.east.member.get(DEPLOYMENTS, "web", NAMESPACE)["spec"]["minReadySeconds"] == 5


@protected_scenario(*chart("files", replicas=2), drills=False)
async def test_scaling_down_and_up_reports_no_lost_data(app, before):
    messages, database = set(), app.east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"]
    for seconds in (3, 40):
        for replicas in (1, 2):
            await app.api.patch(STATEFUL_SETS, NAME, {"spec": {"replicas": replicas}}, namespace=NAMESPACE)
            for _ in range(seconds):
                await asyncio.sleep(1)
                messages.update(hold["message"] for hold in (await app.status())["holds"])
        await asyncio.sleep(15)
        await is_warm_with(app, CLAIM, "data-db-1", "files")

    assert ([message for message in messages if "lost" in message], await app.results()) == ([], [])
    assert database in lasting_pods(app.history)


ARCHIVED = manifests.protected(
    *map(manifests.shared_claim, ("files", "images")),
    manifests.deployment("web", claims=["files"]),
    manifests.deployment("gallery", claims=["images"]),
    manifests.cron_job("archive", 30, claims=["files", "images"]),
    warmStandby={},
)


@scenario(
    manifests=ARCHIVED,
    names=NAMES[:2],
    nodes={"east": 1, "west": 2},
    warm=True,
    pulls=False,
    is_checked=False,
    every_claim=True,
)
async def test_the_standby_has_claims_on_one_node_if_only_a_cron_job_mounts_both(app, before):
    await is_warm_with(app, "files", "images")
    assert app.west.node_of("files-standby") == app.west.node_of("images-standby")


@long_run
async def test_a_class_for_shared_claims_is_copied_only_if_the_user_names_the_original(tmp_path):
    async with installed(tmp_path, chart("files", storage_class="efs")[1:]) as app:
        east, west = app.history.commands.members.values()
        await east.create(STORAGE_CLASSES, {"metadata": {"name": "efs"}, "provisioner": "efs.csi.aws.com"})
        volume = app.east.member.get(VOLUMES, app.east.claim("files")["spec"]["volumeName"])
        app.east.nodes.change(VOLUMES, volume, "metadata", annotations=None)
        app.east.nodes.change(VOLUMES, volume, "spec", local=None, nfs={"server": "files.test", "path": "/"})
        command, options = await protector(app.history, []), Options(namespace=NAMESPACE, bucket=BUCKET, convert=True)

        with pytest.raises(WrongInputError, match="west lacks the StorageClass efs, whose claims are ReadWriteMany"):
            await command.preview(options)
        await provide_class(west, "efs", "local")

        (planned,) = (await command.preview(options))["claims"]
        assert "cannot be converted: its Pods can share it between nodes" in planned["message"]


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_workload_that_another_policy_places_is_only_a_warning(app, before):
    selector = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "cache"}
    spec = {
        "resourceSelectors": [selector],
        "priority": 9,
        "placement": {"clusterAffinity": {"clusterNames": ["east"]}},
    }
    await put(app.api, PROPAGATION_POLICIES, NAMESPACE, "cache", spec=spec)
    await app.api.create(STATEFUL_SETS, manifests.in_namespace(*manifests.stateful_set("cache")))
    await asyncio.sleep(20)

    assert "data-cache-0" in (await app.held_by("OtherClaims"))["message"]
    assert (await app.status())["holds"] == []


def with_replaced_volume():
    database = manifests.stateful_set(NAME)
    manifests.add_replaced_volume(database[1])
    return database


@protected_scenario(with_replaced_volume())
async def test_a_volume_that_a_claim_template_replaces_needs_no_claim(app, before):
    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    assert list(claims_in(app.west)) == [CLAIM]
