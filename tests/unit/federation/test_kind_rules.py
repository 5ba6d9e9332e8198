"""KindRules teach the federation how to interpret custom kinds."""

import datetime as dt
from typing import Any

import msgspec
import pytest

from federation.api.refs import Ref
from federation.applications.decisions.stopping import as_stopped, is_stopped, without_stop
from federation.controllers.status.kind_rules import accepted_condition
from federation.placement.dependencies import dependencies_of
from federation.placement.kind_rules import (
    KindRule,
    RuleError,
    effective_rules,
    evaluate_dependencies,
    is_healthy,
    kind_rule_of,
    read_as,
    write_into,
)
from federation.placement.members import READY, Member
from federation.placement.plan import plan
from federation.placement.plans import Assignment
from federation.placement.record import RulePaths
from federation.placement.rendering.render import render
from federation.placement.reports import Report, is_ready
from federation.placement.status.aggregate import Reported, aggregate
from federation.placement.workloads import demand_of, is_divided

POD = {"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "2"}}}], "serviceAccountName": "robot"}}
FLEET: dict[str, Any] = {
    "apiVersion": "games.example.com/v1",
    "kind": "Fleet",
    "metadata": {"name": "arena", "namespace": "play", "uid": "u"},
    "spec": {"size": {"wanted": 5}, "pod": POD, "ports": [{"port": 1, "node": 30001}, {"port": 2}], "map": "maps-1"},
}
REF = Ref("games.example.com", "Fleet", "play", "arena")
MEMBERS = [Member("east", phase=READY), Member("west", phase=READY)]


def rule(name: str = "fleets", created: str = "2026-11-28T10:00:00Z", **spec: Any) -> KindRule:
    spec = {"target": {"group": "games.example.com", "kind": "Fleet"}, **spec}
    return kind_rule_of({"metadata": {"name": name, "creationTimestamp": created}, "spec": spec})


SIZED = rule(replicas=".spec.size.wanted", podTemplate=".spec.pod", memberOwned=[".spec.ports[*].node", ".spec.absent"])


def test_replicas_are_divided_at_the_rules_path() -> None:
    seen = read_as(FLEET, SIZED)
    assert is_divided(seen)
    assert demand_of(seen).cpu == 2000
    found = plan(seen, MEMBERS).assignments
    assert sorted(one.replicas or 0 for one in found) == [2, 3]
    assert not is_divided(read_as({**FLEET, "spec": {"pod": POD}}, SIZED))
    assert read_as(FLEET, rule()) is FLEET


def test_each_member_gets_its_share_without_member_owned_fields() -> None:
    spec = render(FLEET, Assignment("east", 3), SIZED.paths)["spec"]
    assert spec["size"] == {"wanted": 3}
    assert spec["ports"] == [{"port": 1}, {"port": 2}]
    # the member's autoscaler sets the count
    assert render(FLEET, Assignment("east"), SIZED.paths)["spec"]["size"] == {}
    assert FLEET["spec"]["size"] == {"wanted": 5}
    unlike: dict[str, Any] = {"spec": {"size": "large", "ports": "none"}}
    write_into(unlike, SIZED.paths, 3)
    assert unlike == {"spec": {"size": "large", "ports": "none"}}


def test_dependencies_come_from_the_pod_template_and_the_rule() -> None:
    named = rule(dependencies="[{'apiVersion': 'v1', 'kind': 'ConfigMap', 'name': object.spec.map}]")
    assert [one.name for one in dependencies_of(read_as(FLEET, SIZED))] == ["robot"]
    assert evaluate_dependencies(named, FLEET) == (("v1", "ConfigMap", "play", "maps-1"),)
    elsewhere = "[{'apiVersion': 'v1', 'kind': 'Secret', 'name': 'x', 'namespace': 'kube-system'}]"
    assert [one.namespace for one in evaluate_dependencies(rule(dependencies=elsewhere), FLEET)] == ["play"]


@pytest.mark.parametrize(
    ("status", "well"), [({"running": 3}, True), ({"running": 2}, False), ({}, False), ({"running": "x"}, False)]
)
def test_health_follows_the_rule_and_is_false_without_a_result(status: dict[str, Any], well: bool) -> None:
    ready = rule(health="status.running >= replicas")
    assert is_ready(REF, Assignment("east", 3), Report("Applied", status=status), ready) is well
    assert not is_ready(REF, Assignment("east", 3), Report("Pending", status={"running": 3}), ready)


def test_numbers_are_summed_and_the_worst_condition_wins() -> None:
    ready, not_ready = ({"type": "Ready", "status": status} for status in ("True", "False"))
    east = Reported("east", {"running": 3, "observedGeneration": 2, "conditions": [ready]}, 2)
    west = Reported("west", {"running": 2, "observedGeneration": 7, "conditions": [not_ready]}, 7)
    template = {**FLEET, "metadata": {"name": "arena", "generation": 4}}
    found = aggregate(template, [east, west], rule(status={"sum": ["running", "lost"]}))
    assert found is not None
    assert (found["running"], found["observedGeneration"], found["conditions"][0]["status"]) == (5, 4, "False")


def test_a_status_is_computed_from_all_members() -> None:
    expression = (
        "{'running': clusters.map(c, int(c.status.?running.orValue(0))).sum(),"
        " 'of': object.spec.size.wanted, 'in': clusters.filter(c, c.current).map(c, c.name)}"
    )
    reports = [Reported("east", {"running": 3}), Reported("west", None, current=False)]
    found = aggregate(FLEET, reports, rule(status={"expression": expression}))
    assert found == {"running": 3, "of": 5, "in": ["east"]}


@pytest.mark.parametrize(
    ("expression", "why"),
    [
        ("{'x': clusters[9].name}", "index out of bounds"),
        ("'text'", "must return a map"),
        ("{'x': duration('1s')}", "cannot be encoded as JSON"),
        ("{'x': clusters.map(a, clusters.map(b, [a, b]))}", ""),
        ("{'x': [1,2,3,4,5,6,7,8,9].map(a, " + "[1,2,3,4,5,6,7,8,9].map(b, " * 6 + "a" + ")" * 6 + ")}", "cost"),
    ],
)
def test_failing_expression_is_reported_and_changes_nothing_else(expression: str, why: str) -> None:
    times = [{"type": "Up", "status": "True", "lastTransitionTime": "2026-11-28T11:00:00Z"}]
    reports = [Reported("east", {"phase": "Up", "conditions": times})]
    found = aggregate(FLEET, reports, rule(status={"expression": expression}))
    assert found is not None
    if not why:
        assert "x" in found
        return
    assert found["phase"] == "Up"
    reported = found["conditions"][-1]
    assert (reported["type"], reported["status"], reported["reason"]) == ("StatusUnderstood", "False", "RuleFailed")
    assert "KindRule fleets" in reported["message"]
    assert why in reported["message"]
    assert reported["lastTransitionTime"] == "2026-11-28T11:00:00Z"  # schemas require the field


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"health": "status.running >="}, "health is not a valid expression"),
        ({"health": "object.spec.x"}, "undeclared reference to 'object'"),
        ({"replicas": ".metadata.generation"}, r"\.metadata\.generation cannot be used in a rule"),
        ({"memberOwned": [".status"]}, r"\.status cannot be used in a rule"),
        ({"target": {"group": "apps", "kind": "Deployment"}, "replicas": ".spec.x"}, "are built in"),
        ({"target": {"group": "batch", "kind": "Job"}, "stop": {"path": ".spec.x", "value": 1}}, "is built in"),
        ({"stop": {"annotation": "paused", "value": True}}, "must be a string$"),
        ({"stop": {"path": ".spec.pause", "value": {}}}, "a boolean or an integer"),
        ({"stop": {"path": ".metadata.name", "value": "x"}}, "cannot be used in a rule"),
    ],
)
def test_invalid_rules_report_a_reason(spec: dict[str, Any], why: str) -> None:
    with pytest.raises(RuleError, match=why):
        rule(**spec)


def test_older_of_two_rules_wins() -> None:
    old, new = rule("b", "2026-11-28T10:00:00Z"), rule("a", "2026-11-28T11:00:00Z")
    assert effective_rules([new, old])["games.example.com", "Fleet"] is old


def test_rule_status_is_written_only_when_it_changes() -> None:
    now = dt.datetime(2026, 11, 28, 12, tzinfo=dt.UTC)
    obj: dict[str, Any] = {"metadata": {"name": "fleets", "generation": 1}}
    first = accepted_condition(obj, "", now)
    assert first is not None
    assert (first["status"], first["lastTransitionTime"]) == ("True", "2026-11-28T12:00:00Z")
    obj["status"] = {"conditions": [first]}
    assert accepted_condition(obj, "", now + dt.timedelta(hours=1)) is None
    broken = accepted_condition(obj, "no expression", now + dt.timedelta(hours=1))
    assert broken is not None
    assert (broken["status"], broken["message"]) == ("False", "no expression")
    assert broken["lastTransitionTime"] == "2026-11-28T13:00:00Z"


def test_a_rules_stop_replaces_scaling_to_zero() -> None:
    paths = rule(replicas=".spec.size.wanted", stop={"path": ".spec.pause", "value": True}).paths
    assert as_stopped(FLEET, paths)["spec"] == {**FLEET["spec"], "pause": True}


def test_cloudnative_pg_hibernates_unless_another_rule_exists() -> None:
    kind = "postgresql.cnpg.io", "Cluster"
    database = {
        "apiVersion": f"{kind[0]}/v1",
        "kind": kind[1],
        "metadata": {"annotations": {}},
        "spec": {"instances": 3},
    }
    built_in = effective_rules(())[kind]
    paths = msgspec.convert(RulePaths.of(built_in.paths).as_json(), RulePaths).parsed()  # as an agent reads it

    stopped = as_stopped(database, paths)

    assert (stopped["metadata"]["annotations"]["cnpg.io/hibernation"], stopped["spec"]) == ("on", {"instances": 3})
    assert (is_stopped(database, paths), is_stopped(stopped, paths), without_stop(stopped)) == (False, True, database)
    assert not is_divided(read_as(database, built_in))
    assert [is_healthy(built_in, status, None) for status in (None, {"readyInstances": 1})] == [False, True]
    own = rule(target={"group": kind[0], "kind": kind[1]})
    assert effective_rules([own])[kind] is own
