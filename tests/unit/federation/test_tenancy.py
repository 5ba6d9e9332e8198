"""The pure decisions that contain tenants: authors' rights, allowed clusters, quota shares and DNS claims."""

import json
import random
from dataclasses import replace

import pytest

from federation.dns.host_claims import SINCE, HostClaims
from federation.placement.members import Member
from federation.placement.plan import plan
from federation.placement.plans import Assignment, PlanInput
from federation.placement.policies import (
    DEFAULT_POLICY,
    override_policy_of,
    overrides_for,
    policy_for,
    propagation_policy_of,
)
from federation.placement.tenancy import allowed_clusters, quota_shares
from federation.placement.tenancy.author_rights import AUTHORIZED, AuthorRights
from federation.placement.tenancy.quota_demand import member_quotas
from federation.placement.tenancy.quota_shares import MemberQuota, next_shares
from tests.integration.federation.members import deployment

MEMBERS = {name: Member(name, {"region": region}) for name, region in (("east", "eu"), ("north", "eu"), ("west", "us"))}
WEB = deployment("web", "team")
BINDING = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": WEB["metadata"]}
OLD_QUOTA = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": WEB["metadata"], "spec": {"hard": {"pods": "4"}}}
NEW_QUOTA = {**OLD_QUOTA, "metadata": {**WEB["metadata"], "annotations": {quota_shares.SCOPE: "Federation"}}}
TENANT = AuthorRights("team", frozenset({"Deployment.apps"}), administrator=False).text()


def stored(namespace, rights=None, **spec):
    annotations = {} if rights is None else {AUTHORIZED: rights}
    return {"metadata": {"name": "policy", "namespace": namespace, "annotations": annotations}, "spec": spec}


@pytest.mark.parametrize(
    ("rights", "affected"),
    [
        (None, [WEB, OLD_QUOTA]),
        (TENANT, [WEB]),
        (AuthorRights("admin", frozenset("*")).text(), [WEB, BINDING, OLD_QUOTA, NEW_QUOTA]),
        ("[]", []),
    ],
    ids=["earlier release", "tenant", "administrator", "unreadable"],
)
def test_override_applies_to_the_kinds_of_its_author(rights, affected):
    policies = [override_policy_of(stored("team", rights))]
    assert [one for one in (WEB, BINDING, OLD_QUOTA, NEW_QUOTA) if overrides_for(one, policies)] == affected


@pytest.mark.parametrize(("rights", "priority", "winner"), [(None, 5, "team"), (TENANT, 5, ""), (TENANT, 0, "team")])
def test_only_checked_tenant_policies_yield_to_a_cluster_policy_with_priority(rights, priority, winner):
    selectors = [{"apiVersion": "apps/v1", "kind": "Deployment"}]
    policies = (
        stored("team", rights, resourceSelectors=selectors, priority=9),
        stored("", resourceSelectors=selectors, priority=priority),
    )
    assert policy_for(WEB, map(propagation_policy_of, policies)).namespace == winner


def planned(annotations, policy=DEFAULT_POLICY):
    narrowed = allowed_clusters.restricted(policy, {"metadata": {"annotations": annotations}}, MEMBERS, ["west"])
    found = plan(WEB, MEMBERS.values(), narrowed, PlanInput(held=(Assignment("west", 2),)))
    return narrowed, [one.cluster for one in allowed_clusters.without_disallowed(found, narrowed, MEMBERS).assignments]


def test_names_and_selector_both_restrict_a_namespace():
    assert planned({allowed_clusters.NAMES: "north, west", allowed_clusters.SELECTOR: "region=eu"})[1] == ["north"]


@pytest.mark.parametrize("annotations", [{allowed_clusters.NAMES: "eats"}, {allowed_clusters.SELECTOR: "a b c"}])
def test_mistyped_restriction_moves_nothing(annotations):
    narrowed, clusters = planned(annotations)
    assert narrowed.fault
    assert clusters == ["west"]


def test_suspended_or_invalid_policy_keeps_nothing_in_a_disallowed_cluster():
    stubborn = replace(DEFAULT_POLICY, suspended=True, fault="invalid")
    narrowed, clusters = planned({allowed_clusters.NAMES: "east"}, stubborn)
    assert clusters == []
    assert (narrowed.suspended, narrowed.suspended_in) == (False, ("east",))
    assert narrowed.failover.grace_period_seconds == allowed_clusters.GRACE_SECONDS


@pytest.mark.parametrize("seed", range(40))
def test_shares_never_exceed_the_quota_and_end_where_pods_wait(seed):
    """Members apply shares, create Pods and report, each at random times."""
    chance = random.Random(seed)
    pod, total = {"pods": 1000, "cpu": 700}, {"pods": chance.randint(1, 9) * 1000, "cpu": chance.randint(700, 6000)}
    fitting = min(total[name] // pod[name] for name in pod)
    shares = {name: dict.fromkeys(total, 0) for name in MEMBERS}
    enforced, running = dict(shares), dict.fromkeys(MEMBERS, 0)
    reports = dict.fromkeys(MEMBERS, ({}, 0))
    for _ in range(4):
        wanted = {name: chance.choice((0, 0, 1, 3, 8)) for name in MEMBERS}
        for _ in range(300):
            name, step = chance.choice(list(MEMBERS)), chance.randrange(4)
            if step == 0:
                enforced[name] = shares[name]
            elif step == 1:
                room = min(enforced[name][one] // pod[one] for one in pod)
                running[name] = min(wanted[name], max(running[name], room))
            elif step == 2:
                reports[name] = enforced[name], running[name]
            else:
                states = {
                    name: MemberQuota(
                        shares[name], hard, {one: count * pod[one] for one in hard}, [pod] * (wanted[name] - count)
                    )
                    for name, (hard, count) in reports.items()
                }
                shares = next_shares(total, states)
            assert sum(running.values()) <= fitting
        assert sum(running.values()) == min(fitting, sum(wanted.values()))


@pytest.mark.parametrize(
    ("status", "waiting"),
    [({}, 2), ({"replicas": 2, "updatedReplicas": 2}, 0), ({"replicas": 2, "updatedReplicas": 1}, 1)],
    ids=["new", "complete", "rolling update"],
)
def test_demand_includes_missing_pods_and_the_surge(status, waiting):
    where = {
        "spec": {"clusters": [{"name": "east", "replicas": 2}]},
        "status": {"clusters": [{"name": "east", "status": status}]},
    }
    placement = {"spec": {"clusters": [{"name": "east"}, {"name": "west"}]}}
    found = member_quotas(NEW_QUOTA, placement, [(WEB, where)], ["east"])
    assert list(found) == ["east"]
    assert [one["requests.cpu"] for one in found["east"].waiting] == [1000] * waiting


def test_host_belongs_to_its_oldest_claim_of_any_kind():
    claims, shop = HostClaims("prod", "example.com"), "shop.example.com"
    ingress = {"metadata": {"creationTimestamp": "2026-01-02T00:00:00Z"}, "spec": {"rules": [{"host": shop}]}}
    added_later = {SINCE: json.dumps({"shop": "2026-01-02T00:00:00.5Z"})}
    metadata = {"creationTimestamp": "2026-01-01T00:00:00Z", "annotations": added_later}
    claims.put("DNSPolicy", "a", "old", {"metadata": metadata, "spec": {"hosts": ["Shop."]}})
    assert claims.put("Ingress", "b", "web", ingress)
    assert (list(claims.refused([shop], "a")), claims.refused([shop], "b")) == ([shop], {})
    assert claims.put("Ingress", "b", "web", None)
    assert claims.refused([shop], "a") == {}
    generated = ["web.b.prod.svc.example.com", "web.b.prod.svc.eu.example.com", "web.a.prod.svc.example.com"]
    assert list(claims.refused(generated, "a")) == generated[:2]
