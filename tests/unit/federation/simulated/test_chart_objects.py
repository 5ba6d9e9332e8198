"""What charts bring besides workloads: webhooks, APIServices, test Pods, dependents and objects that stay local."""

import pytest

from cluster.api import resources
from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, PODS, SERVICE_ACCOUNTS
from cluster.machinery.objects import is_ready
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from federation.api.kinds import VERSION
from tests.federations.simulated.objects import resource_of
from tests.federations.templates import namespace
from tests.integration.federation.members import config_map, deployment
from tests.ports import free_port
from tests.waiting import until, until_equal, until_passes

pytestmark = pytest.mark.asyncio(loop_scope="module")
CLUSTER = "federation.hanse.io/cluster"
CALLED = "federation.hanse.io/call-from-federation"
DRY_RUN = "?dryRun=All"
WEBHOOKS = resources.named("validatingwebhookconfigurations.admissionregistration.k8s.io")


def webhook(client):
    check = {
        "name": "check.example.com",
        "clientConfig": client,
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "objectSelector": {"matchLabels": {"checked": "yes"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}],
    }
    return {
        "apiVersion": WEBHOOKS.api_version,
        "kind": WEBHOOKS.kind,
        "metadata": {"name": "check"},
        "webhooks": [check],
    }


def probe(labels=None, **spec):
    spec = {"containers": [{"name": "probe", "image": "registry.test/probe:1"}], "restartPolicy": "Never", **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe", "labels": labels or {}}, "spec": spec}


async def test_federation_calls_url_webhooks_and_leaves_service_webhooks_to_members(two_members):
    api = two_members.api
    checked = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "checked", "labels": {"checked": "yes"}}}

    async def is_called(objects):
        return "failed calling webhook" in (await objects.try_put(checked, DRY_RUN)).error

    await api.put(webhook({"service": {"namespace": "default", "name": "absent"}}))
    await until(lambda: is_called(two_members.east), "the webhook to act in a member")
    assert (await api.try_put(checked, DRY_RUN)).code == 201
    await api.annotate(WEBHOOKS, "check", CALLED, "true")
    await until(lambda: is_called(api), "the webhook to act at the federation")
    with pytest.raises(ApiError, match="must be true or false"):
        await api.annotate(WEBHOOKS, "check", CALLED, "yes")
    await api.annotate(WEBHOOKS, "check", CALLED, None)
    await until_equal(lambda: is_called(api), False)
    await api.put(webhook({"url": f"https://127.0.0.1:{free_port()}"}))
    await until(lambda: is_called(api), "the URL to be called")
    await api.annotate(WEBHOOKS, "check", CALLED, "false")
    await until_equal(lambda: is_called(api), False)
    await api.delete(WEBHOOKS, "check")


async def test_api_service_blocks_neither_discovery_nor_namespace_deletion(two_members):
    spec = {
        "group": "adapter.example.com",
        "version": "v1",
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
        "insecureSkipTLSVerify": True,
        "service": {"namespace": "default", "name": "absent"},
    }
    api, metadata = two_members.api, {"name": "v1.adapter.example.com"}
    api_service = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": metadata, "spec": spec}
    await api.put(api_service)
    assert b"adapter.example.com" not in await api.client.request("GET", "/apis")
    await api.put(namespace("brief"))
    await api.delete(NAMESPACES, "brief")
    await until(lambda: api.lacks(NAMESPACES, "brief"), "the Namespace to be deleted", interval=0.5)
    await api.delete(resource_of(api_service), metadata["name"])


async def test_pod_runs_in_the_member_of_its_release_and_can_be_deleted(two_members):
    api, _, east, west = await two_members.new_namespace("shop")
    spec = {
        "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}],
        "placement": {"clusterAffinity": {"clusterNames": ["west"]}},
    }
    await api.put({"apiVersion": VERSION, "kind": "PropagationPolicy", "metadata": {"name": "west"}, "spec": spec})
    await api.put(deployment("web", "shop", replicas=1))

    async def is_available():
        return (await api.get(DEPLOYMENTS, "web"))["status"]["availableReplicas"]

    async def probe_is_ready():
        return is_ready(await api.get(PODS, "probe"))

    await until_passes(is_available, "the Deployment to be available")
    assert (await api.try_put(probe(), DRY_RUN)).code == 201
    assert (await api.client.create(PODS, probe(), namespace="shop"))["metadata"]["labels"][CLUSTER] == "west"
    await until(probe_is_ready, "the Pod to be ready")
    with pytest.raises(AlreadyExists):
        await api.client.create(PODS, probe(), namespace="shop")
    assert await east.lacks(PODS, "probe")
    await api.delete(PODS, "probe")
    await until(lambda: api.lacks(PODS, "probe"), "the Pod to be deleted")
    assert await west.lacks(PODS, "probe")
    with pytest.raises(NotFound):
        await api.delete(PODS, "probe")


async def test_applied_pod_goes_to_the_cluster_in_its_label_and_passes_admission(two_members):
    api, _, _, west = await two_members.new_namespace("guarded")
    await api.patch(NAMESPACES, "guarded", {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}})
    await until(lambda: west.get(SERVICE_ACCOUNTS, "default"), "the namespace in the member")

    async def apply(cluster, **spec):
        return await api.patch(
            PODS, "probe", probe({CLUSTER: cluster}, **spec), patch_type="apply", field_manager="helm"
        )

    with pytest.raises(ApiError, match="violates PodSecurity"):
        await apply("west", hostNetwork=True)
    with pytest.raises(ApiError, match="north is not a member"):
        await apply("north")
    await api.annotate(NAMESPACES, "guarded", "federation.hanse.io/allowed-clusters", "west")
    with pytest.raises(ApiError, match="not among the clusters allowed for the namespace"):
        await apply("east")
    for _ in range(2):
        assert (await apply("west"))["metadata"]["labels"][CLUSTER] == "west"


@pytest.mark.parametrize(
    ("api_version", "kind", "key", "warning"),
    [
        ("v1", "Secret", "kube-system/login", "namespaces that begin with kube- belong to each cluster"),
        ("rbac.authorization.k8s.io/v1", "Role", "default/system:reader", "each cluster manages its own object"),
        ("v1", "ConfigMap", "default/ordinary", ""),
        ("v1", "ConfigMap", "federation-system/own", ""),
    ],
)
async def test_objects_that_reach_no_member_get_a_warning(two_members, api_version, kind, key, warning):
    namespace_name, name = key.split("/")
    obj = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}
    warnings = (await two_members.api.within(namespace_name).put(obj)).warnings
    assert warning in warnings
    assert ("is not propagated to member clusters" in warnings) == bool(warning)


async def test_dependents_are_collected_unless_orphaned(two_members):
    api, east = two_members.api, two_members.east

    async def create(name, *owners):
        obj = config_map(name)
        obj["metadata"]["ownerReferences"] = list(owners)
        uid = (await api.put(obj)).body["metadata"]["uid"]
        return {"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid}

    first, second = await create("first"), await create("second")
    await create("grandchild", await create("child", first))
    await create("shared", first, second)
    await create("orphan", second)
    for name in ("grandchild", "orphan"):
        await until(lambda name=name: east.get(CONFIG_MAPS, name), f"the copy of {name}")
    await api.delete(CONFIG_MAPS, "first")
    await until(lambda: east.lacks(CONFIG_MAPS, "grandchild"), "the dependents to be deleted")
    assert await api.get(CONFIG_MAPS, "shared")
    await api.delete(CONFIG_MAPS, "second", propagationPolicy="Orphan")
    await until(lambda: api.lacks(CONFIG_MAPS, "second"), "the owner to be deleted")
    assert not (await api.get(CONFIG_MAPS, "orphan"))["metadata"].get("ownerReferences")
