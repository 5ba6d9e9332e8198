"""A team that is `admin` of its namespace can place and override its workloads, and nothing more."""

import json

import pytest

from tests.federations.hollow import exists, hollow_federation
from tests.integration.federation.members import deployment
from tests.integration.federation.processes import NEEDS_KUBECTL
from tests.waiting import TIMEOUT, eventually

pytestmark = NEEDS_KUBECTL
GROUP = "federation.hanse.io"
RBAC = "rbac.authorization.k8s.io/v1"
DEPLOYMENTS = {"apiVersion": "apps/v1", "kind": "Deployment"}
QUOTAS = {"apiVersion": "v1", "kind": "ResourceQuota"}
LABEL = [{"overriders": {"labels": [{"operator": "add", "value": {"changed": "yes"}}]}}]


@pytest.fixture(scope="module")
def federation(tmp_path_factory):
    with hollow_federation(tmp_path_factory.mktemp("federation")) as running:
        yield running


class Team:
    """A namespace and its administrator."""

    def __init__(self, api, namespace):
        self.api, self.namespace = api, namespace
        self.here = f"--namespace={namespace}"
        api.did("create", "namespace", namespace)
        api.did(self.here, "create", "rolebinding", "team", "--clusterrole=admin", "--user=team")
        eventually(lambda: self.kubectl("get", "placements").returncode == 0, "the team's permissions")

    def kubectl(self, *arguments, obj=None):
        return self.api.kubectl(self.here, "--as=team", *arguments, stdin=json.dumps(obj))

    def apply(self, obj):
        done = self.kubectl("apply", "--validate=false", "-f-", obj=obj)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def refused(self, obj):
        done = self.kubectl("apply", "--validate=false", "-f-", obj=obj)
        assert "Forbidden" in done.stderr, done
        return done.stderr

    def receive(self, obj):
        """Apply an object as the federation's administrator."""
        self.api.did(self.here, "apply", "--validate=false", "-f-", stdin=json.dumps(obj))

    def pods(self, member):
        return len(member.did(self.here, "get", "pods", "-o=name").split())


def policy(kind, name, *selectors, **spec):
    selected = {"resourceSelectors": list(selectors)} if selectors else {}
    return {"apiVersion": f"{GROUP}/v1beta1", "kind": kind, "metadata": {"name": name}, "spec": {**selected, **spec}}


def only(*clusters):
    return {"clusterAffinity": {"clusterNames": list(clusters)}}


def quota(**hard):
    return {**QUOTAS, "metadata": {"name": "budget"}, "spec": {"hard": hard}}


def test_policies_need_the_permissions_for_what_they_act_on(federation):
    team = Team(federation.api, "rights")
    for selector, lacking in (
        (QUOTAS, "cannot update resourcequotas"),
        ({"apiVersion": "v1", "kind": "LimitRange"}, "cannot update limitranges"),
        ({"apiVersion": RBAC, "kind": "RoleBinding", "name": "later"}, "cannot bind all roles"),
        ({"apiVersion": RBAC, "kind": "Role"}, "cannot escalate all roles"),
        ({"apiVersion": "later.example.com/v1", "kind": "Grant"}, "as an unknown kind requires"),
    ):
        assert lacking in team.refused(policy("OverridePolicy", "more", DEPLOYMENTS, selector, overrideRules=LABEL))
    assert "resourcequotas" in team.refused(policy("PropagationPolicy", "away", QUOTAS, placement=only("east")))
    rules = [{"name": "day", "schedule": "0 8 * * *", "replicas": 2}]
    team.apply(policy("ScalingSchedule", "web", scaleTargetRef={**DEPLOYMENTS, "name": "web"}, rules=rules))
    team.refused(policy("ScalingSchedule", "web", scaleTargetRef={**QUOTAS, "name": "budget"}, rules=rules))

    team.receive(policy("PropagationPolicy", "platform", QUOTAS, placement=only("east", "west")))
    team.refused(policy("PropagationPolicy", "platform", DEPLOYMENTS, placement=only("east")))
    assert "Forbidden" in team.kubectl("delete", "propagationpolicy/platform").stderr

    federation.api.did(team.here, "create", "rolebinding", "all", "--clusterrole=cluster-admin", "--user=team")
    template = {"apiVersion": "v1", "kind": "Secret", "namespace": "other", "name": "password"}
    assert "needs permission in all namespaces" in team.refused(policy("Placement", "forged", template=template))


def test_override_without_selectors_skips_what_its_author_may_not_change(federation):
    team, east = Team(federation.api, "everything"), federation.east
    forged = policy("OverridePolicy", "all", overrideRules=LABEL)
    claimed = json.dumps({"user": "admin", "kinds": ["*"], "administrator": True})
    forged["metadata"]["annotations"] = {f"{GROUP}/authorized": claimed}
    assert "kinds that you may change" in team.apply(forged)
    team.kubectl("annotate", "--overwrite", "overridepolicy/all", f"{GROUP}/authorized={claimed}")
    team.receive(quota(pods="4"))
    team.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    eventually(lambda: exists(east, team.here, "configmaps", "-lchanged=yes"), "the override of the ConfigMap")
    eventually(lambda: exists(east, team.here, "quota/budget"), "the quota")
    assert not exists(east, team.here, "quota,rolebindings", "-lchanged=yes")


def test_team_neither_outranks_the_administrator_nor_leaves_its_clusters(federation):
    api, east, west = federation.api, federation.east, federation.west
    team = Team(api, "fenced")
    pinned = {**DEPLOYMENTS, "namespace": "fenced"}
    team.receive(policy("ClusterPropagationPolicy", "fenced", pinned, priority=1000, placement=only("east")))
    team.apply(policy("PropagationPolicy", "go-west", DEPLOYMENTS, priority=1000, placement=only("west")))
    team.apply(deployment("web", "fenced"))
    eventually(lambda: team.pods(east) == 2, "the Pods in east")
    api.did("delete", "clusterpropagationpolicy/fenced")
    eventually(lambda: team.pods(west) == 2, "the team's policy to apply")

    team.apply(policy("PropagationPolicy", "go-west", DEPLOYMENTS, suspend=True))
    assert "Forbidden" in team.kubectl("annotate", "namespace/fenced", f"{GROUP}/allowed-clusters=west").stderr
    assert "comma-separated" in api.kubectl("annotate", "namespace/fenced", f"{GROUP}/allowed-clusters=").stderr
    team.apply(policy("PropagationPolicy", "go-west", DEPLOYMENTS))
    api.did("annotate", "namespace/fenced", f"{GROUP}/allowed-clusters=east")
    eventually(lambda: not exists(west, team.here, "deployment/web"), "the Deployment to leave west")
    eventually(lambda: not exists(west, team.here, "rolebinding/team"), "the RoleBinding to leave west")
    assert team.pods(east) >= 2
    eventually(lambda: team.pods(east) == 2, "the Pods of the earlier copy in east to be collected")
    views = team.kubectl("get", "pods", f"-l{GROUP}/cluster=west", "-o=name")
    assert (views.returncode, views.stdout) == (0, "")


def test_one_quota_limits_all_members_together_and_follows_the_workloads(federation):
    api, east, west = federation.api, federation.east, federation.west
    team = Team(api, "budget")
    team.receive(quota(**{"pods": "3", "requests.cpu": "3500m", "secrets": "1"}))
    team.apply(deployment("web", "budget", replicas=8))

    def status():
        return json.loads(api.did(team.here, "get", "quota/budget", "-o=json")).get("status") or {}

    eventually(lambda: status().get("used", {}).get("pods") == "3", "the quota to be used up")
    assert status()["hard"] == {"pods": "3", "requests.cpu": "3500m", "secrets": "1"}
    assert team.pods(east) + team.pods(west) == 3

    assert team.kubectl("delete", "deployment/web").returncode == 0
    team.apply(policy("PropagationPolicy", "west", DEPLOYMENTS, placement=only("west")))
    team.apply(deployment("other", "budget", replicas=3))
    api.did(team.here, "rollout", "status", "deployment/other", f"--timeout={TIMEOUT:g}s")

    team.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "first"}})
    second = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "second"}}
    assert "exceeded quota: budget, requested: secrets=1, used: secrets=1, limited: secrets=1" in team.refused(second)


def test_taken_and_generated_hosts_get_a_warning(federation):
    first, second = Team(federation.api, "first"), Team(federation.api, "second")
    assert "Warning" not in first.apply(policy("DNSPolicy", "shop", hosts=["shop"]))
    warnings = second.apply(policy("DNSPolicy", "shop", hosts=["shop.example.com", "web.first.prod.svc", "own"]))
    assert "host shop.example.com for this object: an object outside this namespace listed it first" in warnings
    assert "host web.first.prod.svc for this object: it is reserved" in warnings
    assert "host own" not in warnings


def test_view_reads_and_aggregated_roles_do_not_conflict_in_members(federation):
    api = federation.api
    api.did("create", "rolebinding", "viewer", "--clusterrole=view", "--user=viewer")
    eventually(lambda: api.kubectl("--as=viewer", "get", "pods,placements,deployments").returncode == 0, "view")
    assert api.kubectl("--as=viewer", "auth", "can-i", "create", "overridepolicies").stdout == "no\n"

    selectors = {"clusterRoleSelectors": [{"matchLabels": {"part-of": "monitoring"}}]}
    role = {"apiVersion": RBAC, "kind": "ClusterRole", "metadata": {"name": "monitoring"}}
    api.did("create", "-f-", stdin=json.dumps({**role, "aggregationRule": selectors, "rules": []}))
    for endpoint, resource in ((api, "pods"), (federation.east, "nodes")):
        endpoint.did("create", "clusterrole", f"reads-{resource}", "--verb=get", f"--resource={resource}")
        endpoint.did("label", f"clusterrole/reads-{resource}", "part-of=monitoring")

    def resources(endpoint):
        path = "-o=jsonpath={.rules[*].resources[0]}"
        return endpoint.did("get", "clusterrole/monitoring", "--ignore-not-found", path)

    eventually(lambda: (resources(api), resources(federation.east)) == ("pods", "nodes pods"), "the rules")
    fields = federation.east.did("get", "clusterrole/monitoring", "--show-managed-fields", "-o=json")
    owners = [one["manager"] for one in json.loads(fields)["metadata"]["managedFields"] if "f:rules" in one["fieldsV1"]]
    assert owners == ["clusterrole-aggregation-controller"]
