"""Disruption budgets, Job limits, autoscaler steps and DNS shares that several clusters have together."""

import json
import random
from typing import Any

import pytest

from federation.dns.recordsets import RecordSet, Target
from federation.dns.traffic_shares import with_shares
from federation.placement.plans import Assignment
from federation.placement.policies import propagation_policy_of
from federation.placement.rendering.render import render
from federation.placement.rollout.disruptions import Guarded, desired_healthy, share_budget
from federation.placement.rollout.job_limits import failure_limits, with_parallelism
from federation.placement.rollout.state import ClusterRollout
from federation.placement.rollout.traffic import limits_for

BUDGETS = [{"minAvailable": 5}, {"maxUnavailable": 1}, {"minAvailable": "60%"}, {"maxUnavailable": "50%"}]


class Evictions:
    """Three members whose drains evict whatever their copy of a budget allows. Copies and reports arrive late."""

    def __init__(self, spec: dict[str, Any], cordoned: str) -> None:
        self.spec, self.cordoned = spec, cordoned
        self.expected = {"a": 1, "b": 2, "c": 3}
        self.healthy, self.evicted = dict(self.expected), dict.fromkeys(self.expected, 0)
        self.entries: dict[str, ClusterRollout] = {}
        self.applied: dict[str, ClusterRollout] = {}
        self.reported: dict[str, tuple[int, int]] = {}

    def decide(self, seconds: int) -> None:
        clusters = []
        for name, expected in self.expected.items():
            healthy, step = self.reported.get(name, (0, 0))
            confirmed = name in self.entries and step == self.entries[name].step
            clusters.append(Guarded(name, expected if step else 0, healthy, confirmed, cordoned=name in self.cordoned))
        self.entries = {one.cluster: one for one in share_budget(self.spec, clusters, self.entries, seconds)[0]}

    def act(self, name: str, chance: random.Random) -> None:
        if chance.random() < 0.5:
            self.applied[name] = self.entries[name]
        if name not in self.applied:
            return
        floor = desired_healthy(json.loads(self.applied[name].settings), self.expected[name])
        if self.healthy[name] > floor and chance.random() < 0.5:
            self.healthy[name] -= 1
            self.evicted[name] += 1
        elif chance.random() < 0.3:
            self.healthy[name] = min(self.expected[name], self.healthy[name] + 1)
        if chance.random() < 0.5:
            self.reported[name] = (self.healthy[name], self.applied[name].step)


@pytest.mark.parametrize("cordoned", ["", "a", "abc"])
@pytest.mark.parametrize("spec", BUDGETS, ids=str)
def test_evictions_keep_the_whole_budget_and_every_drain_has_a_turn(spec: dict[str, Any], cordoned: str) -> None:
    for seed in range(3):
        chance, world = random.Random(seed), Evictions(spec, cordoned)
        for seconds in range(400):
            world.decide(seconds)
            for name in world.expected:
                world.act(name, chance)
                assert sum(world.healthy.values()) >= desired_healthy(spec, 6), (seed, seconds)
        assert all(world.evicted[name] for name in cordoned or world.expected), (seed, world.evicted)


def test_the_pods_of_a_lost_cluster_count_as_disrupted() -> None:
    entries = {name: ClusterRollout(name, settings='{"maxUnavailable":1}') for name in "ab"}
    clusters = [Guarded("a", 1, 1, confirmed=True), Guarded("b", 1, 1, lost=True)]
    shared, _ = share_budget({"maxUnavailable": 1}, clusters, entries, 0)
    assert [json.loads(one.settings)["maxUnavailable"] for one in shared] == [0, 0]


def job(**spec: Any) -> dict[str, Any]:
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": spec}


def test_a_lower_parallelism_makes_parts_wait_for_each_other() -> None:
    parts = tuple(Assignment(name, 1, 2) for name in "abc")
    assert with_parallelism(job(parallelism=3), parts, {"a"}, changed=False) == parts
    parts = with_parallelism(job(parallelism=1), parts, (), changed=True)
    assert [one.replicas for one in parts] == [1, 0, 0]
    assert [one.replicas for one in with_parallelism(job(parallelism=1), parts, {"a"}, changed=False)] == [1, 1, 0]
    assert [one.replicas for one in with_parallelism(job(parallelism=0), parts, (), changed=True)] == [0, 0, 0]


def test_failures_in_one_cluster_lower_the_limit_of_the_others_and_a_failed_part_stops_them() -> None:
    def settings(**statuses: Any) -> dict[str, Any]:
        return {one.cluster: json.loads(one.settings) for one in failure_limits(job(backoffLimit=3), statuses, ())}

    assert settings(a={}, b=None) == {}
    assert settings(a={"failed": 2}, b={"failed": 1}) == {"a": {"backoffLimit": 2}, "b": {"backoffLimit": 1}}
    failed = {"failed": 1, "conditions": [{"type": "Failed", "status": "True"}]}
    assert settings(a=failed, b={}) == {"b": {"backoffLimit": 2, "activeDeadlineSeconds": 1}}


def test_an_autoscalers_steps_are_divided_like_its_maximum() -> None:
    policies = [{"type": "Pods", "value": 6}, {"type": "Pods", "value": 1}, {"type": "Percent", "value": 50}]
    spec = {"maxReplicas": 30, "behavior": {"scaleUp": {"policies": policies}}}
    autoscaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {}, "spec": spec}
    rendered = render(autoscaler, Assignment("a", 10, minimum=1))
    assert [one["value"] for one in rendered["spec"]["behavior"]["scaleUp"]["policies"]] == [2, 1, 50]


def test_a_share_of_the_answers_does_not_depend_on_the_number_of_addresses() -> None:
    targets = tuple(Target(f"192.0.2.{number}", name) for number, name in enumerate("aaabc"))
    [record] = with_shares([RecordSet("web.example.com", "A", 5, targets)], {"a": 10})
    assert [one.weight for one in record.targets] == [57, 57, 57, 255, 255]  # Route 53 reads one for each cluster
    alone = RecordSet("web.example.com", "A", 5, targets[:3])
    assert with_shares([alone], {"a": 10}) == (alone,)


def test_limits_apply_to_the_services_and_routes_in_front_of_the_pods() -> None:
    revision = {"name": "r", "content": json.dumps({"metadata": {"labels": {"app": "web", "tier": "front"}}})}
    placement = {"spec": {"rollout": {"revisions": [revision], "clusters": [{"name": "a", "trafficPercent": 0}]}}}
    services = {name: {"kind": "Service", "spec": {"selector": {"app": name}}} for name in ("web", "other")}
    paths = [{"backend": {"service": {"name": name}}} for name in ("missing", "web")]
    ingress = {"kind": "Ingress", "spec": {"rules": [{"http": {"paths": paths}}]}}
    route = {"kind": "HTTPRoute", "spec": {"rules": [{"backendRefs": [{"name": "web"}]}]}}
    found = [limits_for(one, services.get, [placement]) for one in (*services.values(), ingress, route)]
    assert found == [{"a": 0}, {}, {"a": 0}, {"a": 0}]


def test_stage_names_are_unique() -> None:
    spec = {"rollout": {"stages": [{"name": "a"}, {"name": "a"}]}}
    assert "stage name" in propagation_policy_of({"metadata": {"name": "web"}, "spec": spec}).fault
