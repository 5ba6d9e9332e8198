"""Deletions of a protected application, which the federation keeps, restores and lets expire."""

import asyncio
import base64
import gzip
import json
from unittest import mock

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, NODES, PODS, SECRETS
from cluster.apiserver.admission.plugin import Plugin
from cluster.client.rest import get_or_none
from cluster.clock import utc_now
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import Conflict, Forbidden
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import DATA_OPERATIONS, PROPAGATION_POLICIES
from federation.apiserver.admission.kept_deletions import KeptDeletions
from federation.applications.operations.deletions.restoring import Restoring
from federation.errors import FederateError
from federation.host.deletions import discard, find_deletion, list_deletions, restore, summary_of
from federation.host.retained import choose_all, delete_retained
from federation.member_copies.copies import ADOPTED
from federation.membership.retention.marks import is_managed, is_retained
from federation.placement.tenancy.author_rights import AUTHORIZED
from federation.problems.find import Observed, find_problems
from tests.fakes.member.controllers import JOBS, STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import NAMES
from tests.federations.simulated.data_scenarios import protected_scenario, scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.stack import forget_version
from tests.federations.simulated.staged_application import put
from tests.long_runs import long_run
from tests.waiting import until


def protected(*workloads, **data):
    default = (manifests.stateful_set(NAME), manifests.claim("files"), manifests.deployment("web", claims=["files"]))
    application = manifests.protected(*(workloads or default), schedule="@every 30s", **data)
    options = {"names": NAMES[:2], "pulls": False, "is_checked": False, "every_claim": True}
    return scenario(manifests=application, warm="warmStandby" in data, nodes={"east": 1, "west": 1}, **options)


async def delete_namespace(app, *sites):
    await app.api.delete(NAMESPACES, NAMESPACE)
    for _ in range(120):
        await asyncio.sleep(1)
        if not await get_or_none(app.api, NAMESPACES, NAMESPACE) and not any(site.claims() for site in sites):
            return
    raise AssertionError([site.claims().keys() for site in sites])


async def undo(app, **options):
    lines = []
    try:
        async with asyncio.timeout(300):
            return await restore(app.api, await find_deletion(app.api, NAMESPACE), lines.append, **options)
    except TimeoutError:
        raise AssertionError(lines) from None


async def assert_continues(app, site):
    """It runs, is Protected again, and has every write."""
    count = len(app.history.writes)
    await app.until(lambda status: status["state"] == "Protected" and len(app.history.writes) > count)
    for write in app.history.writes:
        assert write.number in site.numbers(write.claim), write


async def problems(app):
    return [each.reason for each in find_problems(Observed([], [], [], [], await list_deletions(app.api)), utc_now())]


async def kept_secrets(app):
    listed = (await app.api.list(SECRETS, namespace=SYSTEM_NAMESPACE))["items"]
    listed += [secret for site in app.history.sites.values() for secret in site.member.objects(SECRETS)]
    return [name_of(secret) for secret in listed if name_of(secret).startswith("deleted-")]


@protected(
    manifests.stateful_set(NAME),
    manifests.claim("files"),
    manifests.deployment("web", claims=["files"]),
    manifests.job("setup"),
    warmStandby={},
)
async def test_a_deleted_namespace_comes_back_with_every_write_despite_restarts(app, before):
    await app.until(lambda status: (status["standby"] or {}).get("time"))
    policy = await app.api.get(PROPAGATION_POLICIES, NAME, namespace=NAMESPACE)
    web = await app.api.get(DEPLOYMENTS, "web", namespace=NAMESPACE)
    volumes = [{name_of(each) for each in site.member.objects(VOLUMES)} for site in (app.east, app.west)]
    await app.history.stack.stop_manager()
    await app.api.delete(NAMESPACES, NAMESPACE)
    await app.history.stack.start_manager()
    await delete_namespace(app, app.east, app.west)
    assert await problems(app) == ["DeletionKept"]
    assert choose_all(await app.retained(app.east)) == []
    with pytest.raises(Forbidden):
        await app.tenant.list(SECRETS, namespace=SYSTEM_NAMESPACE)

    command = asyncio.create_task(undo(app))
    for _ in range(5):
        await asyncio.sleep(2.3)
        await app.history.restart()

    assert await command == ()
    await assert_continues(app, app.east)
    await app.until(lambda status: (status["standby"] or {}).get("time") and not status["warnings"])
    for site, names in zip((app.east, app.west), volumes, strict=True):
        policies = {
            name_of(each): each["spec"]["persistentVolumeReclaimPolicy"] for each in site.member.objects(VOLUMES)
        }
        assert policies == dict.fromkeys(names, "Delete")
        assert await app.retained(site) == []
    restored = await app.api.get(PROPAGATION_POLICIES, NAME, namespace=NAMESPACE)
    assert annotations_of(restored)[AUTHORIZED] == annotations_of(policy)[AUTHORIZED]
    managers = (await app.api.get(DEPLOYMENTS, "web", namespace=NAMESPACE))["metadata"]["managedFields"]
    assert web["metadata"]["managedFields"][0] in managers
    assert [pod["metadata"]["labels"]["app"] for pod in app.east.started].count("setup") == 1
    assert (await app.api.get(JOBS, "setup", namespace=NAMESPACE))["status"]["succeeded"] == 1
    assert await kept_secrets(app) == []


@protected(keepDeletedSeconds=100)
async def test_a_new_tenant_inherits_nothing_and_expiry_spares_what_was_retained(app, before):
    """The member's own object keeps the namespace there, and would have kept the StatefulSet's claim with it."""
    app.east.member.put(CONFIG_MAPS, {"metadata": {"name": "own", "namespace": NAMESPACE}})
    database = app.east.claim()["spec"]["volumeName"]
    await delete_namespace(app, app.east)
    await put(app.api, NAMESPACES, "", NAMESPACE)
    await put(app.api, STATEFUL_SETS, NAMESPACE, NAME, spec=manifests.stateful_set(NAME)[1]["spec"])
    first = len(app.history.writes)
    await until(lambda: len(app.history.writes) > first, "the new tenant writes")

    assert all(number >= first for site in (app.east, app.west) for each in site.claims().values() for number in each)
    with pytest.raises(FederateError, match="created again"):
        await undo(app)
    assert not await get_or_none(app.api, SECRETS, "repository", NAMESPACE)

    await asyncio.sleep(55)
    assert await problems(app) == ["DeletionExpires", "DeletionKept"]
    await app.history.restart()
    await asyncio.sleep(70)
    assert (await problems(app), await kept_secrets(app)) == ([], [])
    (stayed,) = [each for each in await app.retained(app.east) if each.resource.kind == VOLUMES.kind]
    assert stayed.metadata["name"] == database
    assert sum(min(numbers, default=first) < first for numbers in app.east.volumes()) == 1
    await delete_retained(app.history.commands.members["east"], [stayed])
    await until(lambda: not app.east.member.get(VOLUMES, database), "the volume is reclaimed")


@protected(warmStandby={})
async def test_the_standbys_copy_outlasts_the_deletion_and_then_the_site(app, before):
    await app.until(lambda status: (status["standby"] or {}).get("time"))
    await asyncio.sleep(15)
    copied = max(app.west.copies(), key=len)
    await delete_namespace(app, app.east, app.west)
    await app.east.change(power=False)
    await asyncio.sleep(20)

    notes = await undo(app, cluster="west")

    assert "warm standby's copy" in notes[0]
    assert app.west.volume[: len(copied)] == copied
    await app.east.change(power=True)
    await asyncio.sleep(40)
    assert len([each for each in await app.retained(app.east) if each.resource.kind == VOLUMES.kind]) == 2
    assert choose_all(await app.retained(app.east)) == []
    assert await kept_secrets(app) == []


@protected(manifests.claim(CLAIM), manifests.deployment("web", claims=[CLAIM]))
async def test_the_only_claim_comes_back_whether_or_not_its_pod_has_ended(app, before):
    for has_ended in (False, True):
        await app.tenant.delete(CLAIMS, CLAIM, namespace=NAMESPACE)
        await asyncio.sleep(5)
        for pod in app.east.member.objects(PODS, NAMESPACE) if has_ended else ():
            app.east.nodes.delete(PODS, pod)
        await asyncio.sleep(40)

        assert await undo(app) == ()

        await assert_continues(app, app.east)
        assert (await app.status())["origin"] == before["origin"]


def helm_record(status):
    release = base64.b64encode(gzip.compress(json.dumps({"info": {"status": status}}).encode()))
    metadata = {"name": "sh.helm.release.v1.db.v1", "labels": {"owner": "helm", "status": status}}
    return {"metadata": metadata, "type": "helm.sh/release.v1", "data": {"release": base64.b64encode(release).decode()}}


@protected()
async def test_a_password_and_a_policy_that_were_deleted_long_before_come_back_too(app, before):
    password = (await app.api.get(SECRETS, "repository", namespace=NAMESPACE))["data"]
    await app.tenant.delete(SECRETS, "repository", namespace=NAMESPACE)
    await app.tenant.delete(PROPAGATION_POLICIES, NAME, namespace=NAMESPACE)
    await app.history.stack.stop_manager()
    for site in (app.east, app.west):
        await site.change(power=False)
    await asyncio.sleep(700)
    for site in (app.east, app.west):
        await site.change(power=True)
    await app.history.stack.start_manager()
    await asyncio.sleep(15)
    record = await app.tenant.create(SECRETS, helm_record("uninstalled"), namespace=NAMESPACE)
    deleted = ((CLAIMS, "files"), (SCHEDULES, NAME), (STATEFUL_SETS, NAME), (DEPLOYMENTS, "web"))
    for kind, name in (*deleted, (SECRETS, name_of(record))):
        await app.tenant.delete(kind, name, namespace=NAMESPACE)
    await asyncio.sleep(20)
    with pytest.raises(FederateError, match="several deletions"):
        await undo(app)

    assert await restore(app.api, (await list_deletions(app.api))[-1], lambda _: None) == ()

    await assert_continues(app, app.east)
    assert (await app.api.get(SECRETS, "repository", namespace=NAMESPACE))["data"] == password
    release = (await app.api.get(SECRETS, name_of(record), namespace=NAMESPACE))["data"]["release"]
    assert json.loads(gzip.decompress(base64.b64decode(base64.b64decode(release))))["info"]["status"] == "deployed"


@protected()
async def test_the_schedule_of_a_deleted_policy_stays_with_the_data(app, before):
    await app.tenant.delete(PROPAGATION_POLICIES, NAME, namespace=NAMESPACE)
    await asyncio.sleep(10)
    assert [site.name for site in (app.east, app.west) if site.member.objects(SCHEDULES)] == ["east"]

    assert await undo(app) == ()

    await assert_continues(app, app.east)


@protected(warmStandby={})
async def test_discarding_frees_the_volumes_even_of_a_member_that_was_away(app, before):
    await app.until(lambda status: (status["standby"] or {}).get("time"))
    await app.west.change(link=False)
    await asyncio.sleep(15)
    await delete_namespace(app, app.east)

    await discard(app.api, await find_deletion(app.api, NAMESPACE))

    await until(lambda: not app.east.volumes(), "east has no volume")
    assert (await list_deletions(app.api), await kept_secrets(app)) == ([], [])
    await app.history.restart()
    await app.west.change(link=True)
    await until(lambda: not app.west.volumes(), "west has no volume")
    await asyncio.sleep(200)
    listed = (await app.api.list(SECRETS, namespace=SYSTEM_NAMESPACE))["items"]
    assert [name_of(secret) for secret in listed if name_of(secret).startswith("delet")] == []


@protected()
async def test_a_policy_of_any_age_keeps_deletions_and_a_rejected_deletion_is_forgotten(app, before):
    async def without_field(priority):
        patch = {"spec": {"priority": priority, "failover": {"data": {"keepDeletedSeconds": None}}}}
        policy = await app.tenant.patch(PROPAGATION_POLICIES, NAME, patch, namespace=NAMESPACE)
        return policy["spec"]["failover"]["data"].get("keepDeletedSeconds")

    assert await without_field(1) == 7 * 86400
    with pytest.raises(Conflict):
        await app.tenant.delete(CLAIMS, "files", namespace=NAMESPACE, options={"preconditions": {"uid": "other"}})
    await app.tenant.delete(CLAIMS, "files", namespace=NAMESPACE, options={"dryRun": ["All"]})
    await asyncio.sleep(125)
    assert await list_deletions(app.api) == []

    with pytest.MonkeyPatch.context() as earlier_release:
        earlier_release.setattr(KeptDeletions, "mutate", Plugin.mutate)
        await app.history.stack.stop()
        await app.history.stack.start_apiserver()
        assert await without_field(2) is None
    await app.history.stack.stop()
    await app.history.stack.start_apiserver()
    await app.history.stack.start_manager()

    await delete_namespace(app, app.east)
    await asyncio.sleep(60)
    assert len(await list_deletions(app.api)) == 1
    assert app.east.volumes()


@protected()
async def test_a_deletion_can_be_repeated_after_it_was_recorded_and_then_rejected(app, before):
    validate = KeptDeletions.validate

    async def record_and_reject(plugin, request):
        await validate(plugin, request)
        if request.operation == "DELETE":
            raise Forbidden("a webhook has rejected it")

    with mock.patch.object(KeptDeletions, "validate", record_and_reject), pytest.raises(Forbidden):
        await app.tenant.delete(CLAIMS, "files", namespace=NAMESPACE)
    await app.tenant.delete(CLAIMS, "files", namespace=NAMESPACE)

    (deletion,) = await list_deletions(app.api)
    assert [entry.name for entry in deletion.entries] == ["files"]


async def undeletes(app):
    return (await app.api.list(DATA_OPERATIONS, namespace=SYSTEM_NAMESPACE))["items"]


async def reaches(app, stage):
    for _ in range(60):
        await asyncio.sleep(1)
        if found := [each for each in await undeletes(app) if each.get("status", {}).get("stage") == stage]:
            return found[0]
    raise AssertionError(await undeletes(app))


@protected(manifests.stateful_set(NAME))
async def test_only_an_administrator_creates_an_undelete_and_a_canceled_one_keeps_the_deletion(app, before):
    await app.tenant.delete(SCHEDULES, NAME, namespace=NAMESPACE)
    deletion = await find_deletion(app.api, NAMESPACE)
    spec = {"type": "Undelete", "deletion": {"namespace": NAMESPACE, "name": deletion.name}, "force": True}
    for client, namespace in ((app.tenant, NAMESPACE), (app.api, NAMESPACE), (app.tenant, SYSTEM_NAMESPACE)):
        with pytest.raises(Forbidden):
            await put(client, DATA_OPERATIONS, namespace, "undo", spec=spec)
    await app.east.change(link=False)
    await asyncio.sleep(20)
    for name in ("first", "second"):
        await put(app.api, DATA_OPERATIONS, SYSTEM_NAMESPACE, name, spec=spec)
        await reaches(app, "Preparing")
    await app.api.delete(DATA_OPERATIONS, "first", namespace=SYSTEM_NAMESPACE)
    await asyncio.sleep(3)

    assert await app.results() == [("Undelete", "Rejected")]
    assert summary_of(await find_deletion(app.api, NAMESPACE))["progress"].endswith("has failed: it was canceled")
    await app.east.change(link=True)
    assert await undo(app) == ()
    await assert_continues(app, app.east)


@long_run
@protected(manifests.stateful_set(NAME))
async def test_a_request_of_0_4_0_continues_from_each_stage_(app, before):
    """Each operation is stopped in its stage, and replaced by the Secret that 0.4.0 would have left there."""
    await delete_namespace(app, app.east)
    deletion = await find_deletion(app.api, NAMESPACE)
    name, labels = f"deletion-{deletion.name}", {"federation.hanse.io/deleted-from": NAMESPACE}

    def encoded(request):
        return {"request": base64.b64encode(json.dumps(request).encode()).decode()}

    async def stored():
        secret = await app.api.get(SECRETS, name, namespace=SYSTEM_NAMESPACE)
        return json.loads(base64.b64decode(secret["data"]["request"]))

    request = {"name": deletion.name, "namespace": NAMESPACE, "time": "2026-01-01T00:00:00.000000Z"}
    secret = {"metadata": {"name": name, "labels": labels}, "type": "federation.hanse.io/deletion"}
    await app.history.stack.stop_manager()
    await forget_version(app.api)
    await app.api.create(SECRETS, {**secret, "data": encoded(request)}, namespace=SYSTEM_NAMESPACE)
    stages = {"Volumes": "Preparing", "Objects": "Restoring", "Data": "Switching"}
    for (old, new), step in zip(stages.items(), ("restore_volumes", "restore_objects", "choose_data"), strict=True):
        with mock.patch.object(Restoring, step, mock.AsyncMock(return_value="waiting for the upgrade")):
            await app.history.stack.start_manager()
            operation = name_of(await reaches(app, new))
            await app.history.stack.stop_manager()
        released = {"metadata": {"finalizers": None}}
        await app.api.patch(DATA_OPERATIONS, operation, released, namespace=SYSTEM_NAMESPACE)
        await app.api.delete(DATA_OPERATIONS, operation, namespace=SYSTEM_NAMESPACE)
        request = {**await stored(), "stage": old, "stageTime": request["time"], "notes": ["an earlier note"]}
        del request["operation"]
        await app.api.patch(SECRETS, name, {"data": encoded(request)}, namespace=SYSTEM_NAMESPACE)
        await forget_version(app.api)
    await app.history.stack.start_manager()

    await app.until(lambda status: status["cluster"] and not status["operation"])
    await assert_continues(app, app.east)
    assert ("Undelete", "Succeeded") in await app.results()
    assert (await stored())["stage"] == "Restored"


@long_run
@protected()
async def test_a_restore_says_so_if_the_application_does_not_start(app, before):
    await app.api.delete(DEPLOYMENTS, "web", namespace=NAMESPACE)
    await app.api.delete(CLAIMS, "files", namespace=NAMESPACE)
    await app.until(lambda _: not app.east.claim("files"))
    await app.history.commands.members["east"].patch(NODES, "east-1", {"spec": {"unschedulable": True}})

    [note] = await undo(app)

    assert "has not started in east yet" in note
    assert "web" in note


@long_run
@protected()
async def test_a_namespace_keeps_its_policy_while_a_template_cannot_be_deleted(app, before):
    """Without its policy, the template would be placed in every member."""
    validate = KeptDeletions.validate

    async def refuse_schedules(plugin, request):
        if request.operation == "DELETE" and request.resource.kind == SCHEDULES.kind:
            raise Conflict("it has changed")
        await validate(plugin, request)

    with mock.patch.object(KeptDeletions, "validate", refuse_schedules):
        await app.api.delete(NAMESPACES, NAMESPACE)
        await asyncio.sleep(10)
        assert await get_or_none(app.api, PROPAGATION_POLICIES, NAME, NAMESPACE)

    await asyncio.sleep(30)
    assert not await get_or_none(app.api, NAMESPACES, NAMESPACE)


@protected_scenario(
    manifests.stateful_set(NAME), manifests.claim("files"), manifests.deployment("web", claims=["files"])
)
async def test_a_namespace_that_was_taken_over_stays_in_its_member_without_the_claims(app, before):
    """The federation deletes no namespace that it has not created, and the next tenant would find the claims there."""
    await delete_namespace(app, app.east, app.west)
    assert not is_retained(app.east.member.get(NAMESPACES, NAMESPACE))

    assert await undo(app) == ()
    await assert_continues(app, app.east)

    await delete_namespace(app, app.east, app.west)
    first = len(app.history.writes)
    await put(app.api, NAMESPACES, "", NAMESPACE)
    await put(app.api, STATEFUL_SETS, NAMESPACE, NAME, spec=manifests.stateful_set(NAME)[1]["spec"])
    await until(lambda: len(app.history.writes) > first, "the new tenant writes")
    assert all(number >= first for site in (app.east, app.west) for each in site.claims().values() for number in each)


def unprotected_tenant(*, is_adopted, has_left, is_away):
    @protected(manifests.stateful_set(NAME), keepDeletedSeconds=0)
    async def run(app, before):
        member, volume = app.history.commands.members["east"], app.east.claim()["spec"]["volumeName"]
        if is_adopted:
            await member.patch(NAMESPACES, NAMESPACE, {"metadata": {"annotations": {ADOPTED: "true"}}})
        else:
            app.east.member.put(CONFIG_MAPS, {"metadata": {"name": "own", "namespace": NAMESPACE}})
        await asyncio.sleep(2)
        if has_left:
            await app.api.delete(STATEFUL_SETS, NAME, namespace=NAMESPACE)
            await app.api.delete(SCHEDULES, NAME, namespace=NAMESPACE)
            allowed = {"federation.hanse.io/allowed-clusters": "west"}
            await app.api.patch(NAMESPACES, NAMESPACE, {"metadata": {"annotations": allowed}})
        await asyncio.sleep(30)
        assert is_managed(app.east.member.get(NAMESPACES, NAMESPACE)) != has_left

        await app.east.change(link=not is_away)
        await delete_namespace(app)
        await put(app.api, NAMESPACES, "", NAMESPACE)
        policy = {"resourceSelectors": [{"apiVersion": "*", "kind": "*"}]}
        policy["placement"] = {"clusterAffinity": {"clusterNames": ["east"]}}
        await put(app.api, PROPAGATION_POLICIES, NAMESPACE, "next", spec=policy)
        await put(app.api, STATEFUL_SETS, NAMESPACE, NAME, spec=manifests.stateful_set(NAME)[1]["spec"])
        await app.east.change(link=True)
        await asyncio.sleep(120)

        assert app.east.has_database
        assert app.east.claim()["spec"]["volumeName"] != volume
        assert [each.title for each in await app.retained(app.east)] == [f"persistentvolume/{volume}"]

    return run


@pytest.mark.parametrize(
    ("is_adopted", "has_left", "is_away"),
    [(False, False, False), (True, False, True), (False, True, True), (True, True, False)],
)
def test_the_next_tenant_gets_no_claim_although_the_deletion_was_not_kept(tmp_path, is_adopted, has_left, is_away):
    """If the namespace has left a cluster, only that cluster knows of the claim."""
    unprotected_tenant(is_adopted=is_adopted, has_left=has_left, is_away=is_away)(tmp_path)
