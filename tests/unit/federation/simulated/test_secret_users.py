"""A Secret that no policy selects goes only to the members of its users. An upgrade deletes none that may be in use."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.api import resources
from cluster.client.rest import get_or_none
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import name_of
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.host.lifecycle.new_defaults import find_changes, record_changes
from federation.membership.fleet import Fleet
from federation.placement.secret_uses import NEEDED_IN, named_secrets
from tests.federations.simulated.placement import deployment, only, policy
from tests.federations.templates import DEFINITIONS, stateful_set, widget_definition

RBAC = "rbac.authorization.k8s.io"
SETS, CLAIMS = resources.named("statefulsets.apps"), resources.named("persistentvolumeclaims")


def obj(api_version, kind, name, metadata=None, **fields):
    metadata = {"name": name, "namespace": "default", **(metadata or {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def secret(name, **metadata):
    return obj("v1", "Secret", name, metadata, stringData={"password": name})


def using(name, secret_name, **pod):
    container = {"name": "c", "image": "img", "envFrom": [{"secretRef": {"name": secret_name, "optional": True}}]}
    return deployment(name, 1, containers=[container], **pod)


def binding(name, kind, role_kind):
    reference = {"apiGroup": RBAC, "kind": role_kind, "name": name}
    subjects = [{"kind": "ServiceAccount", "name": name, "namespace": "default"}]
    return obj(f"{RBAC}/v1", kind, name, roleRef=reference, subjects=subjects)


async def create(client, *objects):
    for each in objects:
        await client.create(resources.by_kind(each["apiVersion"], each["kind"]), each)
    await asyncio.sleep(10)


async def pin(stack, cluster, *kinds):
    wanted = policy("pin", "Deployment", "apps/v1", only(cluster))
    wanted["spec"]["resourceSelectors"] += [{"apiVersion": version, "kind": kind} for version, kind in kinds]
    await stack.api.apply(PROPAGATION_POLICIES, wanted, field_manager="test")
    await asyncio.sleep(2)


@pytest.fixture
async def members(stack):
    return await stack.add_real_members("east", "west", hollow_nodes=1)


async def secrets_in(members):
    return {
        name: {name_of(each) for each in await list_all(member, resources.SECRETS, "default")}
        for name, member in members.items()
    }


async def test_a_secret_reaches_only_the_members_of_its_users_and_follows_them(stack, members):
    await stack.api.create(DEFINITIONS, widget_definition("db.test"))
    await pin(stack, "east", ("networking.k8s.io/v1", "Ingress"), ("db.test/v1", "Widget"), ("v1", "ServiceAccount"))
    used = {"env", "pull", "account-pull", "tls", "basic-auth", "of-widget", "through-api"}
    await create(stack.api, *map(secret, {*used, "unused"}), secret("local-user", annotations={NEEDED_IN: "west"}))
    assert await secrets_in(members) == {"east": set(), "west": {"local-user"}}

    backend = {"service": {"name": "web", "port": {"number": 80}}}
    login = {"annotations": {"nginx.ingress.kubernetes.io/auth-secret": "default/basic-auth"}}
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": ["through-api"]}
    widgets = resources.Resource("db.test", "v1", "widgets", "Widget", True)
    await stack.api.create(widgets, obj("db.test/v1", "Widget", "w", spec={"loginSecret": {"name": "of-widget"}}))
    await create(
        stack.api,
        obj("v1", "ServiceAccount", "reader", imagePullSecrets=[{"name": "account-pull"}]),
        obj(f"{RBAC}/v1", "Role", "reader", rules=[rule]),
        binding("reader", "RoleBinding", "Role"),
        obj(
            "networking.k8s.io/v1",
            "Ingress",
            "web",
            login,
            spec={"defaultBackend": backend, "tls": [{"secretName": "tls"}]},
        ),
        using("web", "env", imagePullSecrets=[{"name": "pull"}], serviceAccountName="reader"),
    )
    assert await secrets_in(members) == {"east": used, "west": {"local-user"}}
    created = [
        await members["east"].get(*key, namespace="default")
        for key in ((resources.SECRETS, "env"), (resources.DEPLOYMENTS, "web"))
    ]
    assert sorted(created, key=lambda each: int(each["metadata"]["resourceVersion"])) == created

    await pin(stack, "west", ("networking.k8s.io/v1", "Ingress"), ("db.test/v1", "Widget"), ("v1", "ServiceAccount"))
    await asyncio.sleep(30)
    assert await secrets_in(members) == {"east": set(), "west": {*used, "local-user"}}


async def test_a_single_pod_gets_its_secret(stack, members):
    await stack.api.create(resources.SECRETS, secret("test"))
    spec = using("test", "test")["spec"]["template"]["spec"]
    pod = obj("v1", "Pod", "test", {"labels": {"federation.hanse.io/cluster": "west"}}, spec=spec)
    await stack.api.create(resources.PODS, pod)
    assert await secrets_in(members) == {"east": set(), "west": {"test"}}


@pytest.mark.parametrize(
    ("spec", "found"),
    [
        ({"bootstrap": {"initdb": {"database": "app", "secret": {"name": "login"}}}}, {"default/login"}),
        ({"endpoints": [{"basicAuth": {"username": {"name": "login", "key": "user"}}}]}, {"default/login"}),
        ({"tls": {"certificateRefs": [{"name": "wild", "namespace": "edge"}]}}, {"edge/wild"}),
        ({"servers": [{"tls": {"credentialName": "site"}}]}, {"default/site"}),
        ({"selector": {"matchLabels": {"secret": "db"}}, "target": {"name": "db"}, "host": "db"}, set()),
        ({"tls": {"kind": "Issuer", "name": "db"}, "configMapKeyRef": {"name": "db", "key": "k"}}, set()),
    ],
)
def test_the_fields_of_a_custom_resource_show_which_strings_are_secrets(spec, found):
    named = named_secrets(obj("db.test/v1", "Widget", "w", spec=spec))
    assert {f"{ref.namespace}/{ref.name}" for ref in named} == found


async def test_an_upgrade_deletes_only_unused_secrets_and_finds_the_data_of_a_stopped_workload(stack, members):
    await pin(stack, "east")
    everywhere = {"annotations": {NEEDED_IN: "east,west"}}
    names = {"followed", "shared", "unknown"}
    database = stateful_set("db", 2)
    del database["spec"]["persistentVolumeClaimRetentionPolicy"]
    await create(stack.api, *(secret(name, **everywhere) for name in names), database)
    await create(stack.api, using("web", "followed"), using("api", "shared"))
    await create(members["west"], using("own", "shared"))
    for member in members.values():
        for claim in await list_all(member, CLAIMS, "default"):
            bound = {"spec": {"volumeName": claim["spec"].get("volumeName") or "disk"}}
            await member.patch(CLAIMS, name_of(claim), bound, namespace="default")
    homes = (await stack.api.get(PLACEMENTS, "statefulset.apps-db", namespace="default"))["spec"]["volumes"]["homes"]
    await stack.api.patch(SETS, "db", {"spec": {"replicas": 0}}, namespace="default")
    await asyncio.sleep(10)

    await stack.stop_manager()
    earlier = {"spec": {"defaultsVersion": 1, "volumes": None}}
    for name in names:
        await stack.api.patch(resources.SECRETS, name, {"metadata": {"annotations": None}}, namespace="default")
    for placement in await list_all(stack.api, PLACEMENTS):
        await stack.api.patch(PLACEMENTS, name_of(placement), earlier, namespace="default")
    clusters = {name_of(each): each for each in await list_all(stack.api, CLUSTERS)}
    fleet = Fleet(stack.api, clusters, {name: SimpleNamespace(client=member) for name, member in members.items()})
    plan = [change.text for change in await find_changes(fleet)]
    assert plan == [
        "StatefulSet.apps default/db stays with its data in east, west, and no longer fails over without it.",
        "Secret default/followed is deleted in west, unless a federated workload may read it there.",
        f"Secret default/shared gets the annotation {NEEDED_IN}=west, because the member's own objects may use it.",
        f"Secret default/unknown gets the annotation {NEEDED_IN}=east,west, because nothing in the federation names "
        "it, so its users are unknown.",
    ]

    await stack.start_manager()
    await asyncio.sleep(30)
    assert await secrets_in(members) == {"east": names, "west": names}
    assert await record_changes(fleet, is_upgraded=True) == plan
    assert await find_changes(fleet) == []
    await asyncio.sleep(30)
    assert await secrets_in(members) == {"east": names, "west": names - {"followed"}}
    placement = await get_or_none(stack.api, PLACEMENTS, "statefulset.apps-db", "default")
    assert placement["spec"]["volumes"]["homes"] == homes
