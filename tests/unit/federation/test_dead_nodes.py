"""Which nodes that are not ready take an application down, and which probes say whether it is."""

import pytest

from cluster.data.applications.inventory import Claim, Inventory, Owner, Workload
from cluster.machinery.objects import copy_object
from federation.api.records.state import DataState
from federation.applications.command.node_limits import single_replica_limits
from federation.applications.decisions.start_order import stale_claims_of, with_first_replicas
from federation.applications.decisions.stopping import without_stop
from federation.applications.fencing.application import probe_of_workloads
from federation.applications.inventory.dead_nodes import node_losses
from federation.dns.probes.targets import Probe
from federation.membership.retention.stateful_sets import ordinals_of
from federation.placement.volumes.patterns import NEEDED_REPLICAS, Declared, declared_by
from tests.federations.templates import stateful_set

DB = Owner("apps", "StatefulSet", "db")


def pod(number, *, ready):
    return {
        "metadata": {"name": f"db-{number}", "labels": {"app": "db"}},
        "spec": {
            "nodeName": f"node-{number}",
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-db-{number}"}}],
        },
        "status": {"conditions": [{"type": "Ready", "status": str(ready)}]},
    }


def losses(replicas, dead, *, unready=0, budget=None, needed=None):
    """The first `dead` Pods are on dead nodes, and the next `unready` ones are not ready for another reason."""
    pods = [pod(number, ready=number >= dead + unready) for number in range(replicas)]
    claims = {
        f"data-db-{number}": Claim({"metadata": {}, "spec": {}}, f"node-{number}", (each,))
        for number, each in enumerate(pods)
    }
    budgets = [{"spec": {"selector": {"matchLabels": {"app": "db"}}}, "status": {"desiredHealthy": budget}}]
    workload, template = Workload(DB, DB, tuple(pods), is_batch=False), stateful_set("db", replicas)
    template["metadata"]["annotations"] = {NEEDED_REPLICAS: needed} if needed else {}
    dead_nodes = {f"node-{number}": True for number in range(dead)}
    inventory = Inventory(claims, (workload,), (), dead_nodes, tuple(budgets) if budget is not None else ())
    return node_losses(inventory, [workload], declared_by([template], []))


@pytest.mark.parametrize(
    ("replicas", "dead", "settings", "is_down"),
    [
        (1, 1, {}, True),
        (2, 1, {}, True),
        (3, 1, {}, False),
        (3, 2, {}, True),
        (5, 2, {}, False),
        (2, 1, {"budget": 1}, False),
        (3, 2, {"budget": 1}, False),
        (3, 2, {"budget": 2}, True),
        (3, 1, {"budget": 3}, False),
        (1, 1, {"budget": 0}, True),
        (3, 1, {"needed": "all", "budget": 1}, True),
        (3, 2, {"needed": "1"}, False),
        (3, 1, {"needed": "most"}, False),
        (1, 1, {"needed": "0"}, False),
        (1, 1, {"needed": "none"}, True),
    ],
)
def test_a_workload_that_keeps_its_budget_or_a_majority_is_not_down(replicas, dead, settings, is_down):
    found = losses(replicas, dead, **settings)
    assert (len(found.dead), len(found.missing)) == ((dead, 0) if is_down else (0, dead))
    assert [node.claims for node in (*found.dead, *found.missing)] == [(f"data-db-{n}",) for n in range(dead)]


@pytest.mark.parametrize(("annotations", "dead"), [({}, ["node-0"]), ({NEEDED_REPLICAS: "0"}, [])])
def test_an_application_can_run_without_a_workload_that_has_no_claims(annotations, dead):
    arbiter, template = pod(0, ready=False), stateful_set("db", 1)
    arbiter["spec"]["volumes"], template["metadata"]["annotations"] = [], annotations
    workload = Workload(DB, DB, (arbiter,), is_batch=False)
    found = node_losses(Inventory({}, (workload,), (), {"node-0": True}, ()), [workload], declared_by([template], []))
    assert [node.name for node in found.dead] == dead


def test_the_plan_names_single_replicas_while_the_application_might_run_without_one():
    primary, replica, quorum = stateful_set("primary", 1), stateful_set("replica", 1), stateful_set("quorum", 3)
    (limit,) = single_replica_limits([primary, replica, quorum], {})
    assert "the node of StatefulSet primary or StatefulSet replica." in limit

    replica["metadata"]["annotations"] = {NEEDED_REPLICAS: "0"}
    assert [*single_replica_limits([primary, replica], {}), *single_replica_limits([primary], {})] == []


def test_the_plan_does_not_name_a_workload_that_continues_from_its_replicated_claims():
    database, cache = copy_object(stateful_set("db", 1)), stateful_set("cache", 1)
    database["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = "replicated"
    (limit,) = single_replica_limits([database, cache], {})
    assert "the node of StatefulSet cache." in limit

    (limit,) = single_replica_limits([database, cache], {"data-db-0": "instant", "data-cache-0": "replicated"})
    assert "the node of StatefulSet db." in limit, "a conversion does not change the template"


def test_members_that_are_unready_during_an_election_leave_the_claim_to_its_node():
    (dead,), (missing,) = losses(3, 1, unready=2)
    assert (dead.claims, dead.workloads, missing.claims) == ((), ("StatefulSet db",), ("data-db-0",))


@pytest.mark.parametrize(
    ("replicas", "start", "stale", "first"),
    [
        (3, 0, [0, 1], [1, 2]),
        (3, 0, [0, 2], [0, 1]),
        (3, 1, [1, 2], [2, 3]),
        (5, 0, [0, 1, 2], [2, 3, 4]),
        (3, 0, [1], [0, 1, 2]),
        (2, 0, [0], [0, 1]),
        (3, 0, [0, 1, 2], [0, 1, 2]),
    ],
)
def test_replicas_with_stale_claims_are_never_the_first_majority(replicas, start, stale, first):
    whole = stateful_set("db", replicas)
    whole["spec"] |= {"ordinals": {"start": start}} if start else {}
    partial = with_first_replicas(whole, [f"data-db-{number}" for number in stale])
    assert list(ordinals_of(partial)) == first
    assert without_stop(partial)["spec"] == whole["spec"]


@pytest.mark.parametrize(
    ("needed", "is_ordered"), [("2", True), ("1", True), ("most", True), ("3", False), ("all", False)]
)
def test_replicas_start_in_order_unless_a_majority_is_too_few(needed, is_ordered):
    template, stale = stateful_set("db", 3), ("data-db-0", "data-db-1")
    template["metadata"]["annotations"] = {NEEDED_REPLICAS: needed}
    assert stale_claims_of(template, DataState(stale_claims=stale)) == stale * is_ordered


def test_replicas_start_together_if_only_the_pattern_of_their_claims_is_known_to_be_stale():
    assert stale_claims_of(stateful_set("db", 3), DataState(stale_claims=("data-db-*", "data-db-0"))) == ()


def ingress(*paths, host="shop.test", default=None):
    entries = [{"path": path, "pathType": kind, "backend": {"service": {"name": name}}} for path, kind, name in paths]
    spec = {"rules": [{"host": host, "http": {"paths": entries}}]}
    return {"kind": "Ingress", "spec": spec | ({"defaultBackend": {"service": {"name": default}}} if default else {})}


def http_route(*rules):
    listed = [{"matches": matches, "backendRefs": [{"name": name} for name in names]} for matches, *names in rules]
    return {"kind": "HTTPRoute", "spec": {"rules": listed}}


@pytest.mark.parametrize(
    ("route", "path"),
    [
        (ingress(("/", "Prefix", "db")), "/"),
        (ingress(("/", "Prefix", "web"), ("/records", "Prefix", "db")), "/records"),
        (ingress(("/", "Prefix", "db"), ("/", "Exact", "web")), None),
        (ingress(("/records", "Prefix", "db"), host="*.test"), "/records"),
        (ingress(("/", "Prefix", "db"), host="other.test"), None),
        (ingress(("/front", "Prefix", "web"), default="db"), "/"),
        (ingress(("/", "Prefix", "web"), ("/r(.*)", "ImplementationSpecific", "db")), None),
        (http_route((None, "web"), ([{"path": {"type": "PathPrefix", "value": "/records"}}], "db")), "/records"),
        (http_route((None, "web"), ([{"headers": [{"name": "a", "value": "b"}]}], "db")), None),
        (http_route((None, "web", "db")), None),
    ],
)
def test_a_probe_counts_only_if_its_path_leads_to_the_workload(route, path):
    def service(name):
        return {"kind": "Service", "metadata": {"uid": name}, "spec": {"selector": {"app": name}}}

    workload = {"kind": "StatefulSet", "metadata": {"uid": "1"}}
    workload["spec"] = {"template": {"metadata": {"labels": {"app": "db"}}}}
    found = probe_of_workloads(Probe("HTTP", path="/", host="shop.test"), route, [workload], service)
    assert (found and found.path) == path


@pytest.mark.parametrize("has_serving_peer", [False, True])
def test_the_node_of_a_claim_that_only_jobs_use_does_not_take_a_serving_group_down(has_serving_peer):
    claims = {"reports": Claim({"metadata": {}, "spec": {}}, "node-0", ())}
    declared = Declared(required=frozenset(claims), has_serving_peer=has_serving_peer)
    found = node_losses(Inventory(claims, (), (), {"node-0": True}), [], declared)
    assert (len(found.dead), len(found.missing)) == ((0, 1) if has_serving_peer else (1, 0))
