"""A team that is `admin` of its namespace can place and override its workloads, and nothing more."""

import json

import pytest

from cluster.api import resources
from cluster.api.resources import CONFIG_MAPS, NAMESPACES, PODS
from cluster.machinery.status_errors import ApiError, Forbidden
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, OVERRIDE_POLICIES, PLACEMENTS, PROPAGATION_POLICIES
from tests.federations.simulated.stack import TENANT
from tests.integration.federation.members import config_map, deployment
from tests.waiting import until, until_equal

pytestmark = pytest.mark.asyncio(loop_scope="module")
GROUP = "federation.hanse.io"
RBAC_GROUP = "rbac.authorization.k8s.io"
RBAC = f"{RBAC_GROUP}/v1"
BINDINGS, CLUSTER_ROLES = resources.named(f"rolebindings.{RBAC_GROUP}"), resources.named(f"clusterroles.{RBAC_GROUP}")
RESOURCE_QUOTAS = resources.named("resourcequotas")
DEPLOYMENTS = {"apiVersion": "apps/v1", "kind": "Deployment"}
QUOTAS = {"apiVersion": "v1", "kind": "ResourceQuota"}
LABEL = [{"overriders": {"labels": [{"operator": "add", "value": {"changed": "yes"}}]}}]


def binding(name, cluster_role):
    return {
        "apiVersion": RBAC,
        "kind": "RoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": "ClusterRole", "name": cluster_role},
        "subjects": [{"apiGroup": RBAC_GROUP, "kind": "User", "name": TENANT}],
    }


async def team_namespace(federation, name, role="admin"):
    """Create a namespace in which the tenant has the role."""
    namespace = await federation.new_namespace(name)
    await namespace.api.put(binding("team", role))
    await until(lambda: namespace.tenant.client.list(PLACEMENTS, namespace=name), "permissions", ignore=(Forbidden,))
    return namespace


async def refused(team, obj):
    response = await team.try_put(obj)
    assert response.code == 403, response
    return response.error


async def pod_count(*members):
    return sum([len(await member.items(PODS)) for member in members])


def policy(kind, name, *selectors, **spec):
    selected = {"resourceSelectors": list(selectors)} if selectors else {}
    return {"apiVersion": f"{GROUP}/v1beta1", "kind": kind, "metadata": {"name": name}, "spec": {**selected, **spec}}


def only(*clusters):
    return {"clusterAffinity": {"clusterNames": list(clusters)}}


def quota(**hard):
    return {**QUOTAS, "metadata": {"name": "budget"}, "spec": {"hard": hard}}


async def test_policies_need_the_permissions_for_what_they_act_on(two_members):
    api, team, _, _ = await team_namespace(two_members, "rights")
    for selector, lacking in (
        (QUOTAS, "cannot update resourcequotas"),
        ({"apiVersion": "v1", "kind": "LimitRange"}, "cannot update limitranges"),
        ({"apiVersion": RBAC, "kind": "RoleBinding", "name": "later"}, "cannot bind all roles"),
        ({"apiVersion": RBAC, "kind": "Role"}, "cannot escalate all roles"),
        ({"apiVersion": "later.example.com/v1", "kind": "Grant"}, "as an unknown kind requires"),
    ):
        override = policy("OverridePolicy", "more", DEPLOYMENTS, selector, overrideRules=LABEL)
        assert lacking in await refused(team, override)
    assert "resourcequotas" in await refused(team, policy("PropagationPolicy", "away", QUOTAS, placement=only("east")))
    rules = [{"name": "day", "schedule": "0 8 * * *", "replicas": 2}]
    await team.put(policy("ScalingSchedule", "web", scaleTargetRef={**DEPLOYMENTS, "name": "web"}, rules=rules))
    await refused(team, policy("ScalingSchedule", "web", scaleTargetRef={**QUOTAS, "name": "budget"}, rules=rules))

    await api.put(policy("PropagationPolicy", "platform", QUOTAS, placement=only("east", "west")))
    await refused(team, policy("PropagationPolicy", "platform", DEPLOYMENTS, placement=only("east")))
    with pytest.raises(Forbidden):
        await team.delete(PROPAGATION_POLICIES, "platform")

    await api.put(binding("all", "cluster-admin"))
    template = {"apiVersion": "v1", "kind": "Secret", "namespace": "other", "name": "password"}

    async def needs_all_namespaces():
        forged = policy("Placement", "forged", template=template)
        return "needs permission in all namespaces" in await refused(team, forged)

    await until(needs_all_namespaces, "the new binding to allow everything but the forgery")


async def test_override_without_selectors_skips_what_its_author_may_not_change(two_members):
    api, team, east, _ = await team_namespace(two_members, "everything")
    forged = policy("OverridePolicy", "all", overrideRules=LABEL)
    claimed = json.dumps({"user": "admin", "kinds": ["*"], "administrator": True})
    forged["metadata"]["annotations"] = {f"{GROUP}/authorized": claimed}
    assert "kinds that you may change" in (await team.put(forged)).warnings
    await team.annotate(OVERRIDE_POLICIES, "all", f"{GROUP}/authorized", claimed)
    await api.put(quota(pods="4"))
    await team.put(config_map("settings", "everything"))
    await until(lambda: east.items(CONFIG_MAPS, "changed=yes"), "the override of the ConfigMap")
    await until(lambda: east.get(RESOURCE_QUOTAS, "budget"), "the quota")
    for resource in (RESOURCE_QUOTAS, BINDINGS):
        assert await east.items(resource, "changed=yes") == []


async def test_team_neither_outranks_the_administrator_nor_leaves_its_clusters(two_members):
    api, team, east, west = await team_namespace(two_members, "fenced")
    pinned, allowed = {**DEPLOYMENTS, "namespace": "fenced"}, f"{GROUP}/allowed-clusters"
    await api.put(policy("ClusterPropagationPolicy", "fenced", pinned, priority=1000, placement=only("east")))
    await team.put(policy("PropagationPolicy", "go-west", DEPLOYMENTS, priority=1000, placement=only("west")))
    await team.put(deployment("web", "fenced"))
    await until_equal(lambda: pod_count(east), 2)
    await api.delete(CLUSTER_PROPAGATION_POLICIES, "fenced")
    await until_equal(lambda: pod_count(west), 2)

    await team.put(policy("PropagationPolicy", "go-west", DEPLOYMENTS, suspend=True))
    with pytest.raises(Forbidden):
        await team.annotate(NAMESPACES, "fenced", allowed, "west")
    with pytest.raises(ApiError, match="comma-separated"):
        await api.annotate(NAMESPACES, "fenced", allowed, "")
    await team.put(policy("PropagationPolicy", "go-west", DEPLOYMENTS))
    await api.annotate(NAMESPACES, "fenced", allowed, "east")
    await until(lambda: west.lacks(resources.DEPLOYMENTS, "web"), "the Deployment to leave west")
    await until(lambda: west.lacks(BINDINGS, "team"), "the RoleBinding to leave west")
    assert await pod_count(east) >= 2
    await until_equal(lambda: pod_count(east), 2)  # the Pods of the earlier copy are collected
    assert await team.items(PODS, f"{GROUP}/cluster=west") == []


async def test_one_quota_limits_all_members_together_and_follows_the_workloads(two_members):
    api, team, east, west = await team_namespace(two_members, "budget")
    hard = {"pods": "3", "requests.cpu": "3500m", "secrets": "1"}
    await api.put(quota(**hard))
    await team.put(deployment("web", "budget", replicas=8))

    async def status(resource, name):
        return (await api.get(resource, name)).get("status") or {}

    async def is_used_up():
        return (await status(RESOURCE_QUOTAS, "budget")).get("used", {}).get("pods") == "3"

    async def is_available():
        return (await status(resources.DEPLOYMENTS, "other")).get("availableReplicas") == 3

    await until(is_used_up, "the quota to be used up", interval=0.5)
    assert (await status(RESOURCE_QUOTAS, "budget"))["hard"] == hard
    assert await pod_count(east, west) == 3

    await team.delete(resources.DEPLOYMENTS, "web")
    await team.put(policy("PropagationPolicy", "west", DEPLOYMENTS, placement=only("west")))
    await team.put(deployment("other", "budget", replicas=3))
    await until(is_available, "the quota to follow the Deployment to west", interval=0.5)

    await team.put({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "first"}})
    rejection = await refused(team, {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "second"}})
    assert "exceeded quota: budget, requested: secrets=1, used: secrets=1, limited: secrets=1" in rejection


async def test_taken_and_generated_hosts_get_a_warning(two_members):
    first, second = [(await team_namespace(two_members, name)).tenant for name in ("first", "second")]
    assert (await first.put(policy("DNSPolicy", "shop", hosts=["shop"]))).warnings == ""
    hosts = ["shop.example.com", "web.first.prod.svc", "own"]
    warnings = (await second.put(policy("DNSPolicy", "shop", hosts=hosts))).warnings
    assert "host shop.example.com for this object: an object outside this namespace listed it first" in warnings
    assert "host web.first.prod.svc for this object: it is reserved" in warnings
    assert "host own" not in warnings


async def test_view_reads_and_aggregated_roles_do_not_conflict_in_members(two_members):
    api, viewer, east, _ = await team_namespace(two_members, "viewed", "view")
    for resource in (PODS, PLACEMENTS, resources.DEPLOYMENTS):
        assert (await viewer.send("GET", viewer.path(resource))).code == 200
    assert "cannot create resource" in await refused(viewer, policy("OverridePolicy", "all", overrideRules=LABEL))

    role, labels = {"apiVersion": RBAC, "kind": "ClusterRole"}, {"part-of": "monitoring"}
    selectors = {"clusterRoleSelectors": [{"matchLabels": labels}]}
    await api.put({**role, "metadata": {"name": "monitoring"}, "aggregationRule": selectors, "rules": []})
    for objects, resource in ((api, "pods"), (east, "nodes")):
        rules = [{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}]
        await objects.put({**role, "metadata": {"name": f"reads-{resource}", "labels": labels}, "rules": rules})

    async def aggregated(objects):
        return [rule["resources"][0] for rule in (await objects.get(CLUSTER_ROLES, "monitoring")).get("rules") or ()]

    await until_equal(lambda: aggregated(api), ["pods"])
    await until_equal(lambda: aggregated(east), ["nodes", "pods"])
    managed_fields = (await east.get(CLUSTER_ROLES, "monitoring"))["metadata"]["managedFields"]
    owners = [entry["manager"] for entry in managed_fields if "f:rules" in entry["fieldsV1"]]
    assert owners == ["clusterrole-aggregation-controller"]
