"""Adoption gets back what the user wrote, whatever overrides and shares have made of it, or names what it cannot."""

import datetime as dt
import json

import pytest

from cluster.api.defaults import apply_defaults
from cluster.api.resources import DEPLOYMENTS, SECRETS, by_kind
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, copy_object
from federation.api.refs import ref_of
from federation.controllers.member_sync.rendering import render_for_member
from federation.controllers.member_sync.writes import _with_last_applied
from federation.controllers.placement.recovery.request import Request, parse_request
from federation.controllers.placement.recovery.starting_point import starting_point
from federation.placement.assignments import ClusterAssignment
from federation.placement.members import member_of
from federation.placement.policies import override_policy_of, overrides_for, propagation_policy_of
from federation.placement.record import PlacedTemplate, Record, assignment_of
from federation.placement.rollout.release import Release
from federation.placement.rollout.revisions import content_of, revision_name
from federation.placement.rollout.state import Rollout
from federation.placement.tenancy.allowed_clusters import NAMES as ALLOWED
from federation.placement.tenancy.quota_shares import SCOPE
from federation.recovery.adoption import adoption_of
from federation.recovery.compare import Comparison, Surroundings
from federation.recovery.content import changes
from federation.recovery.differences import differences_of
from federation.recovery.forecast import forecast
from federation.recovery.preferences import parse_preference
from federation.recovery.survey import Survey
from federation.recovery.versions import Versions

NAMES = ("east", "north", "west")
MEMBERS = {name: member_of({"metadata": {"name": name}, "spec": {}}) for name in NAMES}
CONTAINER = "/spec/template/spec/containers/0"


def stored(api_version, kind, annotations=None, **fields):
    metadata = {"name": "web", "namespace": "web", "uid": "u", "annotations": annotations or {}}
    obj = {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}
    if kind == "Namespace":
        del metadata["namespace"]
    apply_defaults(by_kind(api_version, kind), obj)
    return obj


def web(replicas=6, tag="1", more=(), **spec):
    env = [{"name": name, "value": "user"} for name in ("A", "B", *more)]
    container = {"name": "web", "image": f"example.com/web:{tag}", "args": ["-a", "-b", *more], "env": env}
    return stored(
        "apps/v1", "Deployment", spec={"replicas": replicas, "template": {"spec": {"containers": [container]}}, **spec}
    )


def override(template, overriders, *clusters):
    rule = {"overriders": overriders, "variables": True, "targetCluster": {"clusterNames": clusters or NAMES}}
    selectors = [{"apiVersion": template["apiVersion"], "kind": template["kind"]}]
    spec = {"resourceSelectors": selectors, "overrideRules": [rule]}
    return override_policy_of({"metadata": {"name": "o", "namespace": "web"}, "spec": spec})


def entries(**counts):
    return [
        {"name": name, **{key: values[index] for key, values in counts.items()}} for index, name in enumerate(NAMES)
    ]


def compared(backup, recorded, latest, running, overrides=(), settings=({}, {}, {}), **spec):
    """Compare the copies of the `latest` template with a backup, which may be None."""
    copies = {}
    for entry, setting in zip(running, settings, strict=False):
        release = Release(settings=json.dumps(setting) if setting else "")
        part = ClusterAssignment(Key("", ""), "u", None, assignment_of(entry), release=release)
        rendered = render_for_member(latest, part, MEMBERS[entry["name"]], overrides_for(latest, overrides))
        copies[entry["name"]] = copy_object(_with_last_applied(rendered.obj))
    resource, placement = by_kind(latest["apiVersion"], latest["kind"]), {"spec": {"clusters": recorded, **spec}}
    surroundings = Surroundings(MEMBERS, overrides=overrides)
    return Comparison(ref_of(latest), resource, surroundings, backup, placement if backup else None, copies=copies)


def mistakes(comparison, latest):
    """Return the fields that adoption gets wrong, and those that it calls uncertain."""
    adoption = adoption_of(comparison)
    assert adoption.is_agreed
    return [path for path, *_ in changes(latest, adoption.template) if path != "metadata.uid"], adoption.uncertain


def image(component, operator, value):
    return {"image": [{"component": component, "operator": operator, "value": value}]}


EVEN = entries(replicas=(2, 2, 2))
ADDING = [
    image("Tag", "add", "-${cluster.name}"),
    image("Repository", "add", "/${cluster.name}"),
    {"env": [{"name": "SITE", "operator": "add", "value": "${cluster.name}"}]},
    {"args": [{"container": "web", "operator": "add", "value": ["--site", "${cluster.name}"]}]},
    {"command": [{"container": "web", "operator": "add", "value": ["run"]}]},
    {"labels": [{"operator": "add", "value": {"site": "${cluster.name}"}}]},
    {"annotations": [{"operator": "add", "value": {"site": "${cluster.name}"}}]},
    {"plaintext": [{"op": "add", "path": "/spec/template/spec/nodeSelector", "value": {"site": "${cluster.name}"}}]},
    {"plaintext": [{"op": "add", "path": f"{CONTAINER}/args/-", "value": "-z"}]},
    {"plaintext": [{"op": "add", "path": f"{CONTAINER}/env/0", "value": {"name": "FIRST"}}]},
]
HIDING = [
    (image("Registry", "replace", "${cluster.name}.example.net"), "image (registry)"),
    ({"env": [{"name": "A", "operator": "add", "value": "${cluster.name}"}]}, "env[0]"),
    ({"env": [{"name": "B", "operator": "replace", "value": "${cluster.name}"}]}, "env[1]"),
    ({"env": [{"name": "A", "operator": "remove"}]}, "env.A"),
    ({"args": [{"container": "web", "operator": "remove", "value": ["-a"]}]}, "args.-a"),
    ({"plaintext": [{"op": "replace", "path": f"{CONTAINER}/args/1", "value": "${cluster.name}"}]}, "args[1]"),
]


@pytest.mark.parametrize("overriders", [*ADDING, *(overriders for overriders, _ in HIDING)])
def test_an_override_stays_out_of_a_template_that_has_changed(overriders):
    latest = web(tag="2", more=["C"])
    everywhere, in_east = [override(latest, overriders)], [override(latest, overriders, "east")]
    assert mistakes(compared(web(), EVEN, latest, EVEN, everywhere), latest) == ([], [])
    assert mistakes(compared(None, [], latest, EVEN, in_east), latest) == ([], [])


@pytest.mark.parametrize("overriders", ADDING)
def test_what_an_override_adds_is_removed_without_a_backup(overriders):
    assert mistakes(compared(None, [], web(), EVEN, [override(web(), overriders)]), web()) == ([], [])


@pytest.mark.parametrize(("overriders", "field"), HIDING)
def test_what_an_override_hides_in_all_members_is_named(overriders, field):
    _, uncertain = mistakes(compared(None, [], web(), EVEN, [override(web(), overriders)]), web())
    assert uncertain == [f"spec.template.spec.containers[0].{field}"]


def test_each_hidden_field_comes_from_a_member_that_shows_it():
    overrides = [override(web(), HIDING[0][0], "east", "north"), override(web(), HIDING[2][0], "west")]
    assert mistakes(compared(None, [], web(), EVEN, overrides), web()) == ([], [])


def test_an_embedded_document_is_adopted_without_its_override():
    backup, latest = (stored("v1", "ConfigMap", data={"app": json.dumps({"db": "main", "size": n})}) for n in (1, 2))
    patch = {"field": [{"path": "/data/app", "json": [{"op": "replace", "path": "/db", "value": "${cluster.name}"}]}]}
    overrides = [override(latest, patch)]
    assert mistakes(compared(backup, entries(), latest, entries(), overrides), latest) == ([], [])
    assert adoption_of(compared(None, [], latest, entries(), overrides)).uncertain == ["data.app.db"]


def test_overridden_replicas_are_not_added_up():
    overrides = [override(web(), {"plaintext": [{"op": "replace", "path": "/spec/replicas", "value": 5}]}, "east")]
    assert mistakes(compared(None, [], web(), EVEN, overrides), web()) == ([], ["spec.replicas"])
    scaled = compared(web(), EVEN, web(9), entries(replicas=(3, 3, 3)), overrides)
    assert mistakes(scaled, web(9)) == ([], ["spec.replicas"])
    assert list(differences_of(compared(web(), EVEN, web(), EVEN, overrides))) == []


def test_a_copy_that_waits_for_its_replacement_counts_once():
    running = entries(replicas=(6, 3, 3))
    moving = compared(web(), running[1:], web(), running, evicting=[running[0]])
    assert (mistakes(moving, web()), list(differences_of(moving))) == (([], []), [])


def test_replicas_that_may_be_moving_are_named():
    moving = compared(None, [], web(), entries(replicas=(2, 3, 3)))
    moving.copies["west"]["status"] = {"unavailableReplicas": 1}
    assert adoption_of(moving).uncertain == ["spec.replicas"]


def test_the_grants_of_a_rollout_are_not_adopted():
    grant = {"strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}}}
    latest = web(strategy={"rollingUpdate": {"maxUnavailable": "50%", "maxSurge": 2}})
    for backup in (None, web()):
        assert mistakes(compared(backup, EVEN, latest, EVEN, settings=(grant, {"paused": True}, {})), latest) == (
            [],
            [],
        )
    granted = compared(web(), EVEN, web(), EVEN, settings=[grant] * 3)
    assert mistakes(granted, web()) == ([], ["spec.strategy.rollingUpdate"])


def test_a_quota_is_the_sum_of_its_shares():
    def quota(pods):
        return stored("v1", "ResourceQuota", {SCOPE: "Federation"}, spec={"hard": {"pods": pods, "secrets": "5"}})

    def shares(*pods):
        return entries(hard=[{"pods": str(count), "secrets": "5"} for count in pods])

    assert list(differences_of(compared(quota("6"), shares(2, 2, 2), quota("6"), shares(4, 1, 1)))) == []
    for backup in (None, quota("6")):
        assert mistakes(compared(backup, shares(2, 2, 2), quota("9"), shares(3, 3, 3)), quota("9")) == ([], [])
    moving = compared(quota("6"), shares(2, 2, 2), quota("6"), shares(2, 1, 1))
    assert mistakes(moving, quota("6")) == ([], ["spec.hard.pods"])


def test_an_autoscaler_keeps_its_minimum_and_its_steps():
    def autoscaler(most, **spec):
        return stored("autoscaling/v2", "HorizontalPodAutoscaler", spec={"minReplicas": 1, "maxReplicas": most, **spec})

    behavior = {"scaleUp": {"policies": [{"type": "Pods", "value": 6, "periodSeconds": 60}]}}
    before, after = (entries(replicas=[share] * 3, minReplicas=[1] * 3) for share in (2, 4))
    latest = autoscaler(12, behavior=behavior)
    assert mistakes(compared(autoscaler(6, behavior=behavior), before, latest, after), latest) == ([], [])
    assert mistakes(compared(None, [], latest, after), latest) == ([], ["spec.behavior", "spec.minReplicas"])


def test_a_disruption_budget_is_not_one_members_share():
    budget = stored("policy/v1", "PodDisruptionBudget", spec={"minAvailable": 5})
    floors = [{"minAvailable": floor} for floor in (2, 2, 1)]
    assert mistakes(compared(budget, entries(), budget, entries(), settings=floors), budget) == ([], [])
    assert mistakes(compared(None, [], budget, entries(), settings=floors), budget) == ([], ["spec.minAvailable"])


def test_a_job_keeps_its_backoff_limit():
    job = stored(
        "batch/v1", "Job", spec={"parallelism": 3, "completions": 6, "backoffLimit": 4, "template": {"spec": {}}}
    )
    parts, lowered = entries(replicas=(1, 1, 1), completions=(2, 2, 2)), ({"backoffLimit": 3}, {"backoffLimit": 3}, {})
    assert mistakes(compared(job, parts, job, parts, settings=lowered), job) == ([], [])
    assert mistakes(compared(None, [], job, parts, settings=lowered), job) == ([], ["spec.backoffLimit"])


@pytest.mark.parametrize(("annotations", "reached"), [({ALLOWED: "east"}, []), ({}, ["north", "west"])])
def test_a_namespace_keeps_its_allowed_clusters_or_new_copies_are_listed(annotations, reached):
    lost = stored("v1", "Namespace", annotations), stored("v1", "ConfigMap")
    unused = stored("v1", "Secret")
    objects = [compared(None, [], template, entries()[:1]) for template in (*lost, unused)]
    assert adoption_of(objects[0]).template["metadata"]["annotations"] == annotations
    new_copies = forecast(Survey(objects=objects, members=MEMBERS)).new_copies
    assert new_copies == {ref_of(template): reached for template in lost if reached}


@pytest.mark.parametrize(("with_data", "standby"), [("east", "west"), ("west", "east")])
@pytest.mark.parametrize(
    ("selectors", "repository_secret"),
    [
        ([{"apiVersion": "*", "kind": "*"}], "repository"),
        ([{"apiVersion": each.api_version, "kind": each.kind} for each in (SCHEDULES, DEPLOYMENTS, SECRETS)], "web"),
        ([{"apiVersion": each.api_version, "kind": each.kind} for each in (SCHEDULES, DEPLOYMENTS)], "web"),
    ],
    ids=["any Secret", "the repository's, selected by kind", "the repository's, not selected"],
)
def test_a_standby_is_listed_for_new_copies_of_secrets_but_not_of_workloads(
    with_data, standby, selectors, repository_secret
):
    groups = [{"affinityName": name, "clusterNames": [name]} for name in ("east", "west")]
    spec = {
        "resourceSelectors": selectors,
        "placement": {"clusterAffinities": groups},
        "failover": {"failback": True, "data": {"backupSchedule": "web"}},
    }
    metadata = {"name": "web", "namespace": "web", "annotations": {}}
    policy = propagation_policy_of({"kind": "PropagationPolicy", "metadata": metadata, "spec": spec})
    repository = {"url": "s3:https://s3.example.com/backups", "secretName": repository_secret}
    schedule = {
        "apiVersion": SCHEDULES.api_version,
        "kind": SCHEDULES.kind,
        "metadata": metadata,
        "spec": {"repository": repository},
    }
    secret, surroundings = stored("v1", "Secret"), Surroundings(MEMBERS, [policy])
    objects = [
        Comparison(ref_of(copy), resource, surroundings, copies={with_data: _with_last_applied(copy)})
        for resource, copy in ((SCHEDULES, schedule), (DEPLOYMENTS, web()), (SECRETS, secret))
    ]
    assert forecast(Survey(objects=objects, members=MEMBERS)).new_copies == {ref_of(secret): [standby]}


def test_a_version_is_preferred_for_one_object():
    comparison = compared(web(), EVEN, web(), EVEN)
    comparison.copies["west"] = compared(None, [], web(tag="2"), EVEN).copies["west"]
    for own in ("deployment/web=west", "web/deployments.apps/web=west"):
        assert adoption_of(comparison, ["east", own]).template == web(tag="2")
    assert adoption_of(comparison, ["east", "other/deployment/web=west", "secret/web=west"]).template == web()
    with pytest.raises(ValueError, match="KIND/NAME=CLUSTER"):
        parse_preference("web=west")


def test_a_placement_starts_from_the_revision_of_each_member():
    comparison, canary = compared(web(), EVEN, web(), EVEN), web(tag="2")
    comparison.copies["west"] = compared(None, [], canary, EVEN).copies["west"]
    revisions = Versions(comparison, canary).revisions
    old, new = (revision_name("u", content_of(template)) for template in (web(), canary))
    text = Request("u", 1, list(NAMES), EVEN, [], revisions).text()
    stale = Record(
        PlacedTemplate("apps/v1", "Deployment", "web", "shop", "u"),
        rollout=Rollout(target=new, stable=new, cause="known", number=4),
    )

    rollout = starting_point(stale, parse_request(text), dt.datetime(2027, 1, 1, tzinfo=dt.UTC)).rollout
    assert [(entry.runs.revision, entry.good.revision) for entry in rollout.clusters] == [(old, old)] * 2 + [(new, old)]
    assert (rollout.stable, rollout.cause, rollout.number, rollout.contents.keys()) == (old, "", 4, {old, new})
