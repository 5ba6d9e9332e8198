"""The member sync deletes data only for a user's deletion, retains it otherwise, and reuses it on return."""

from types import SimpleNamespace

import pytest

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.kinds import RESTORES, SET_ASIDE_BY, definitions
from cluster.machinery.objects import name_of
from federation.api.resources import DATA_OPERATIONS
from federation.applications.members.restores import FAILOVER
from federation.host.retained import choose_all, delete_retained, list_retained
from federation.membership.fleet import Fleet
from federation.membership.retention.contents import keeps_namespace
from federation.membership.retention.marks import REASON, RETAINED, SINCE, is_managed, is_retained
from federation.membership.retention.protect import REQUESTED, remove_copy, vacate
from federation.membership.retention.unmerged import UNMERGED
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.member_syncs import fresh_name, linked
from tests.federations.templates import STORAGE, WIDGET, namespace, stateful_set, widget_definition
from tests.integration.federation.members import config_map
from tests.waiting import until

CLAIMS, VOLUMES = resources.named("persistentvolumeclaims"), resources.named("persistentvolumes")
SETS = resources.named("statefulsets.apps")
DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")


@pytest.fixture
async def east():
    return FakeMember("east")


def claim(name, space="default", **metadata):
    metadata = {"name": name, "namespace": space, **metadata}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": dict(STORAGE)}


async def placed(links, member, template, **share):
    await links.place(template, {"name": member.name, **share})
    await links.reported(template, member.name, "Applied")


async def removed(links, member, template, why):
    await links.add_tombstones(template, member.name, why=why)
    await links.reported(template, member.name, "Gone")


async def retained_in(stack, member):
    retained, errors = await list_retained(Fleet(stack.api, {}, {"east": SimpleNamespace(client=member)}))
    assert errors == {}
    return retained


async def test_delete_all_skips_the_claims_of_a_namespace_until_its_data_operation_has_finished(stack, east):
    east.put(resources.NAMESPACES, namespace("other"))
    for space in ("default", "other"):
        east.put(CLAIMS, claim("data", space, labels={RETAINED: "true"}))
    operation = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind, "metadata": {"name": "db"}}
    await stack.api.create(
        DATA_OPERATIONS, {**operation, "spec": {"type": "Restore", "schedule": "db"}}, namespace="default"
    )
    async with linked(stack, east), ApiClient(east.config) as member:
        assert [obj.namespace for obj in choose_all(await retained_in(stack, member))] == ["other"]
        status = {"status": {"result": "Succeeded"}}
        await stack.api.patch(DATA_OPERATIONS, "db", status, namespace="default", subresource="status")
        assert len(choose_all(await retained_in(stack, member))) == 2


@pytest.mark.parametrize("has_writes", [True, False])
async def test_only_its_name_deletes_the_writes_that_a_forgotten_restore_has_set_aside(stack, east, has_writes):
    for definition in definitions():
        east.put(DEFINITIONS, definition)
    metadata = {"name": "failover", "namespace": "default", "labels": {FAILOVER: "true"}}
    metadata["annotations"] = {UNMERGED: "true"} if has_writes else {}
    east.put(RESTORES, {"apiVersion": RESTORES.api_version, "kind": RESTORES.kind, "metadata": metadata, "spec": {}})
    uid = east.get(RESTORES, "failover", "default")["metadata"]["uid"]
    east.put(CLAIMS, claim("data-before-1", labels={RETAINED: "true"}, annotations={SET_ASIDE_BY: uid}))
    async with linked(stack, east), ApiClient(east.config) as member:
        retained = await retained_in(stack, member)
        assert choose_all(retained) == ([] if has_writes else retained)
        await delete_retained(member, retained)
    assert east.objects(CLAIMS) == []


async def test_claims_and_volumes_survive_everything_but_a_deletion(stack, east):
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": spec}
    async with linked(stack, east) as links:
        for resource, wanted, space in ((CLAIMS, claim("pages"), "default"), (VOLUMES, volume, "")):
            template, name = await links.federation.create(resource, wanted), wanted["metadata"]["name"]
            await placed(links, east, template)
            uid = east.get(resource, name, space)["metadata"]["uid"]
            for why in ("Evicted", "NotSelected", "Missing", "Left"):
                await removed(links, east, template, why)
                kept = east.get(resource, name, space)
                assert (is_retained(kept), is_managed(kept)) == (True, False), why
                await placed(links, east, template)
                back = east.get(resource, name, space)
                assert (back["metadata"]["uid"], is_retained(back), is_managed(back)) == (uid, False, True)
            await removed(links, east, template, "Deleted")
            assert east.get(resource, name, space) is None


@pytest.mark.parametrize(
    ("content", "why", "stays"),
    [("own", "Deleted", True), ("data", "NotSelected", True), ("data", "Deleted", False), ("", "Evicted", False)],
)
async def test_namespace_stays_for_what_is_in_it(stack, east, content, why, stays):
    async with linked(stack, east) as links:
        name = fresh_name("team")
        template = await links.federation.create(resources.NAMESPACES, namespace(name))
        await placed(links, east, template)
        east.put(resources.CONFIG_MAPS, config_map("kube-root-ca.crt", name))
        if content == "own":
            east.put(resources.CONFIG_MAPS, config_map("theirs", name))
        if content == "data":
            east.put(CLAIMS, claim("pages", name, labels={"federation.hanse.io/retained": "true"}))
        await removed(links, east, template, why)
        found = east.get(resources.NAMESPACES, name)
        assert (found is not None) == stays
        if stays:
            assert found["metadata"]["annotations"][REASON].startswith("it contains ")
            await placed(links, east, template)
            assert not is_retained(east.get(resources.NAMESPACES, name))


def owned_by(obj):
    identity = {name: obj["metadata"][name] for name in ("name", "uid")}
    return [{"apiVersion": obj["apiVersion"], "kind": obj["kind"], **identity}]


def remaining_claims(member):
    return {each["metadata"]["name"] for each in member.objects(CLAIMS) if "deletionTimestamp" not in each["metadata"]}


async def test_a_deleted_namespace_keeps_the_claims_that_the_member_owns_or_uses_again(east):
    def pod(name, **metadata):
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
        spec = {"containers": [{"name": "app", "image": "app"}], "volumes": [volume]}
        metadata |= {"name": name, "namespace": "default"}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

    async with east, ApiClient(east.config) as member:
        await member.create(CLAIMS, claim("own"))
        await member.create(CLAIMS, claim("unmerged", annotations={UNMERGED: "it may have writes"}))
        old = ("unused", "used-again", "used-by-own-set", "used-by-deleted-set")
        for name, year in (dict.fromkeys(old, 2000) | {"still-used": 2999}).items():
            marks = {"labels": {RETAINED: "true"}, "annotations": {SINCE: f"{year}-01-01T00:00:00Z"}}
            await member.create(CLAIMS, claim(name, **marks))
        for name in ("used-again", "still-used"):
            await member.create(resources.PODS, pod(name))
        for name in ("own-set", "deleted-set"):
            owner = await member.create(SETS, stateful_set(name, 0))
            await member.create(resources.PODS, pod(f"used-by-{name}", ownerReferences=owned_by(owner)))
        await member.delete(SETS, "deleted-set", namespace="default")
        assert east.get(resources.PODS, "used-by-deleted-set", "default")

        await vacate(member, "default", "")

        assert remaining_claims(east) == {"own", "used-again", "used-by-own-set"}


@pytest.mark.parametrize("cause", [REQUESTED, "was evicted"])
async def test_the_claims_of_an_operators_stateful_set_do_not_outlast_a_deleted_namespace(east, cause):
    """They have no owner, like the member's own claims."""
    widgets = resources.Resource("db.test", "v1", "widgets", "Widget", True)
    async with east, ApiClient(east.config) as member:
        await member.create(DEFINITIONS, widget_definition("db.test"))
        database = await member.create(widgets, {**WIDGET, "apiVersion": "db.test/v1"}, namespace="default")
        wanted = stateful_set("db", 1)
        wanted["metadata"]["ownerReferences"] = owned_by(database)
        await member.create(SETS, wanted)
        await member.create(SETS, stateful_set("own", 1))
        for name in ("db", "own"):
            await member.create(CLAIMS, claim(f"data-{name}-0", labels={"app": name}))

        await remove_copy(member, widgets, database["metadata"], cause)

        claims = east.objects(CLAIMS)
        assert not any(map(is_retained, claims)), "backups would leave out a claim that the operator uses again"
        assert [name_of(each) for each in claims if keeps_namespace(CLAIMS, each, requested=True)] == ["data-own-0"]
        assert all(keeps_namespace(CLAIMS, each, requested=False) for each in claims)
        await vacate(member, "default", "")
        assert remaining_claims(east) == {"data-own-0"}


async def test_definition_stays_while_the_member_has_objects_of_its_own(stack, east):
    widgets = resources.Resource("own.test", "v1", "widgets", "Widget", True)
    async with linked(stack, east) as links, ApiClient(east.config) as member:
        template = await links.federation.create(DEFINITIONS, widget_definition("own.test"))
        await placed(links, east, template)
        await member.create(widgets, {**WIDGET, "apiVersion": "own.test/v1"}, namespace="default")
        await removed(links, east, template, "Deleted")
        assert is_retained(east.get(DEFINITIONS, "widgets.own.test"))
        await placed(links, east, template)
        await member.delete(widgets, "one", namespace="default")
        await removed(links, east, template, "Deleted")
        assert east.get(DEFINITIONS, "widgets.own.test") is None


async def test_retention_policy_applies_to_the_users_changes_and_not_to_moves(stack, east):
    def claims():
        return {one["metadata"]["name"][-1]: is_retained(one) for one in east.objects(CLAIMS)}

    async with linked(stack, east) as links:
        template = await links.federation.create(SETS, stateful_set("db", 4))
        await placed(links, east, template, replicas=4, ordinalStart=0)
        policy = east.get(SETS, "db", "default")["spec"]["persistentVolumeClaimRetentionPolicy"]
        assert policy == {"whenScaled": "Retain", "whenDeleted": "Retain"}
        for ordinal in range(4):
            east.put(CLAIMS, claim(f"data-db-{ordinal}", labels={"app": "db"}))

        template = await links.federation.patch(SETS, "db", {"spec": {"replicas": 3}}, namespace="default")
        await links.place(template, {"name": east.name, "replicas": 2, "ordinalStart": 0})  # db-2 moves, db-3 ends
        await until(lambda: claims() == {"0": False, "1": False, "2": True}, "only the claim of db-3 is deleted")
        await removed(links, east, template, "Evicted")
        assert claims() == {"0": True, "1": True, "2": True}
        await placed(links, east, template, replicas=2, ordinalStart=0)
        assert claims() == {"0": False, "1": False, "2": True}
        await removed(links, east, template, "Deleted")
        assert claims() == {"2": True}


async def test_claims_that_garbage_collection_would_take_along_are_detached(east):
    widgets = resources.Resource("db.test", "v1", "widgets", "Widget", True)
    async with east, ApiClient(east.config) as member:
        await member.create(DEFINITIONS, widget_definition("db.test"))
        database = await member.create(widgets, {**WIDGET, "apiVersion": "db.test/v1"}, namespace="default")
        wanted = stateful_set("db", 1)
        wanted["metadata"]["ownerReferences"] = owned_by(database)
        below, other = await member.create(SETS, wanted), await member.create(SETS, stateful_set("other", 1))
        for name, owner in (("direct", database), ("indirect", below), ("unrelated", other)):
            await member.create(CLAIMS, claim(name, ownerReferences=owned_by(owner)))

        await remove_copy(member, widgets, database["metadata"], "was evicted")

        found = {one["metadata"]["name"]: one for one in east.objects(CLAIMS)}
        assert [name for name, one in found.items() if one["metadata"].get("ownerReferences")] == ["unrelated"]
        assert found["indirect"]["metadata"]["annotations"][REASON] == "Widget one was evicted"
