"""Status aggregation across members, for the fields that kubectl rollout status, kubectl wait and Helm read."""

from typing import Any

from federation.placement.status.aggregate import Reported, aggregate

TIMES = {"lastTransitionTime": "2026-01-01T00:00:00Z"}


def template(kind: str, api_version: str = "apps/v1", generation: int = 2, **status: Any) -> dict[str, Any]:
    metadata = {"name": "x", "generation": generation}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "status": status}


def condition(kind: str, status: str, **more: str) -> dict[str, Any]:
    return {"type": kind, "status": status, **TIMES, **more}


def test_a_deployment_is_observed_once_every_member_observed_it() -> None:
    counts = {"replicas": 2, "updatedReplicas": 2, "availableReplicas": 2, "readyReplicas": 2}
    available = condition("Available", "True", reason="MinimumReplicasAvailable")
    eu = Reported("eu", {**counts, "observedGeneration": 5, "conditions": [available]}, generation=5)
    us = Reported("us", {**counts, "observedGeneration": 7, "conditions": [available]}, generation=7)
    late = Reported("us", {**counts, "observedGeneration": 6, "conditions": [available]}, generation=7)
    deployment = template("Deployment", observedGeneration=1)

    done, waiting = aggregate(deployment, [us, eu]), aggregate(deployment, [eu, late])

    assert done is not None
    assert waiting is not None
    assert (done["observedGeneration"], waiting["observedGeneration"]) == (2, 1)
    assert (done["replicas"], done["updatedReplicas"], done["availableReplicas"]) == (4, 4, 4)
    assert "unavailableReplicas" not in done
    old = Reported("us", us.status, generation=7, current=False)
    assert (aggregate(deployment, [eu, old]) or {})["observedGeneration"] == 1


def test_worst_condition_wins_and_names_its_clusters() -> None:
    good = condition("Available", "True")
    bad = condition("Available", "False", reason="MinimumReplicasUnavailable", message="too few")
    reports = [Reported("eu", {"conditions": [good]}), Reported("us", {"conditions": [bad]}), Reported("asia", None)]

    status = aggregate(template("Deployment"), reports)

    assert status is not None
    assert status["conditions"] == [
        {
            "type": "Available",
            "status": "False",
            "reason": "MinimumReplicasUnavailable",
            "message": "us: too few",
            **TIMES,
        }
    ]
    silent = aggregate(template("Deployment"), [reports[0], reports[2]])
    assert silent is not None
    assert silent["conditions"][0]["status"] == "Unknown"


def test_rollout_in_progress_in_any_cluster_is_not_done() -> None:
    done = condition("Progressing", "True", reason="NewReplicaSetAvailable")
    busy = condition("Progressing", "True", reason="ReplicaSetUpdated")

    status = aggregate(
        template("Deployment"), [Reported("eu", {"conditions": [done]}), Reported("us", {"conditions": [busy]})]
    )

    assert status is not None
    assert status["conditions"][0]["reason"] == "ReplicaSetUpdated"


def test_stateful_set_is_updated_when_updated_in_all_clusters() -> None:
    same = Reported("eu", {"replicas": 1, "currentRevision": "a", "updateRevision": "a"})
    moving = Reported("us", {"replicas": 1, "currentRevision": "a", "updateRevision": "b"})

    status = aggregate(template("StatefulSet"), [same, moving])

    assert status is not None
    assert (status["replicas"], status["currentRevision"], status["updateRevision"]) == (2, "a", "b")


def job(*conditions: str, **more: Any) -> dict[str, Any]:
    return {"startTime": "2026-01-01T00:00:00Z", "conditions": [condition(one, "True") for one in conditions], **more}


def types(status: dict[str, Any] | None) -> list[str]:
    assert status is not None
    return [one["type"] for one in status.get("conditions", ())]


def test_job_is_complete_when_complete_in_all_clusters() -> None:
    complete = job("SuccessCriteriaMet", "Complete", succeeded=2, completionTime="2026-01-01T00:05:00Z")
    running = job(active=1)
    one = template("Job", "batch/v1")

    both = aggregate(one, [Reported("eu", complete), Reported("us", complete)])
    half = aggregate(one, [Reported("eu", complete), Reported("us", running)])

    assert types(both) == ["SuccessCriteriaMet", "Complete"]
    assert both is not None
    assert (both["succeeded"], both["completionTime"]) == (4, "2026-01-01T00:05:00Z")
    assert types(half) == []


def test_job_is_complete_only_with_all_completions_and_then_stays_complete() -> None:
    complete = job("SuccessCriteriaMet", "Complete", succeeded=2, completionTime="2026-01-01T00:05:00Z")
    one = template("Job", "batch/v1") | {"spec": {"completions": 4}}

    lost = aggregate(one, [Reported("eu", complete)])
    assert lost is not None
    assert (types(lost), lost["succeeded"], "completionTime" in lost) == ([], 2, False)
    done = aggregate(one, [Reported("eu", complete), Reported("us", complete)])
    assert types(done) == ["SuccessCriteriaMet", "Complete"]
    assert aggregate(one | {"status": done}, [Reported("eu", complete)]) == done


def test_job_that_failed_in_one_cluster_fails_once_no_cluster_runs_it() -> None:
    failed, complete = job("FailureTarget", "Failed", failed=3), job("SuccessCriteriaMet", "Complete", succeeded=1)
    one = template("Job", "batch/v1")

    assert types(aggregate(one, [Reported("eu", failed), Reported("us", job(active=1))])) == ["FailureTarget"]
    assert types(aggregate(one, [Reported("eu", failed), Reported("us", complete)])) == ["FailureTarget", "Failed"]


def test_addresses_of_all_members_are_merged_without_duplicates() -> None:
    def at(*addresses: str) -> dict[str, Any]:
        return {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}

    reports = [Reported("us", at("192.0.2.2")), Reported("eu", at("192.0.2.1", "192.0.2.2")), Reported("x", None)]

    status = aggregate(template("Service", "v1"), reports)

    assert status == {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"ip": "192.0.2.2"}]}}


def test_claim_is_bound_when_all_clusters_have_it_and_one_has_bound_it() -> None:
    eu = Reported("eu", {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"}})
    us = Reported("us", {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1500Mi"}})
    claim = template("PersistentVolumeClaim", "v1")

    bound = {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1500Mi"}}
    assert aggregate(claim, [eu, us]) == bound
    assert (aggregate(claim, [eu, Reported("us", None)]) or {})["phase"] == "Pending"
    assert (aggregate(claim, [eu, Reported("us", {"phase": "Pending"})]) or {})["phase"] == "Bound"


def test_unknown_kinds_show_what_members_agree_on() -> None:
    widget = template("Widget", "example.com/v1")
    green, red = {"colour": "green"}, {"colour": "red"}

    assert aggregate(widget, [Reported("eu", green), Reported("us", green)]) == green
    differing = aggregate(widget, [Reported("eu", green), Reported("us", red)])
    assert differing is not None
    assert "colour" not in differing
    assert "clusters eu, us report different" in differing["conditions"][0]["message"]
    assert aggregate(widget, [Reported("eu", None)]) is None
    assert aggregate(template("Namespace", "v1"), [Reported("eu", {"phase": "Active"})]) is None


def test_unknown_kinds_have_the_worst_condition_in_the_generations_of_the_template() -> None:
    widget = template("Widget", "example.com/v1")
    widget["metadata"]["generation"] = 5

    def reported(cluster, status, observed=2, **more):
        condition = {"type": "Ready", "status": status, "observedGeneration": observed, "lastTransitionTime": cluster}
        return Reported(cluster, {"phase": "Running", "conditions": [condition], **more}, generation=2)

    def conditions(*reports):
        status = aggregate(widget, reports)
        return [(each["type"], each["status"], each.get("observedGeneration")) for each in status["conditions"]]

    eu = reported("eu", "True")
    assert conditions(eu) == conditions(eu, reported("us", "True")) == [("Ready", "True", 5)]
    assert conditions(eu, reported("us", "False")) == [("Ready", "False", 5)]
    assert conditions(eu, reported("us", "True", observed=1)) == [("Ready", "True", 4)]
    assert conditions(eu, Reported("us", None))[0] == ("Ready", "Unknown", 5)
    with_address = eu, reported("us", "True", address="db.us")
    assert conditions(*with_address) == [("Ready", "True", 5), ("ClustersAgree", "False", None)]
    assert aggregate(widget, with_address).keys() == {"phase", "conditions"}


def test_pods_of_unreachable_clusters_are_not_counted() -> None:
    def runs(count: int) -> dict[str, Any]:
        counts = dict.fromkeys(("replicas", "updatedReplicas", "readyReplicas", "availableReplicas"), count)
        return {**counts, "observedGeneration": 1, "conditions": [condition("Available", "True")]}

    one = template("Deployment") | {"spec": {"replicas": 4}}
    drained = [Reported("eu", runs(2)), Reported("us", runs(0)), Reported("asia", runs(2), staying=True)]
    status = aggregate(one, drained)
    assert status is not None
    assert (status["readyReplicas"], status["replicas"]) == (4, 4)

    dead = aggregate(one, [Reported("eu", runs(2)), Reported("us", runs(2), lost=True)])
    assert dead is not None
    assert (dead["readyReplicas"], dead["availableReplicas"]) == (2, 2)
    assert [(one["status"], one["message"]) for one in dead["conditions"]] == [("Unknown", "us: unreachable")]


def test_desired_replicas_default_to_current_until_the_autoscaler_decides() -> None:
    scaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}}
    decided, undecided = {"currentReplicas": 2, "desiredReplicas": 3}, {"currentReplicas": 3, "desiredReplicas": 0}
    found = aggregate(scaler, [Reported("east", decided, 1, True), Reported("west", undecided, 1, True)])
    assert found is not None
    assert (found["currentReplicas"], found["desiredReplicas"]) == (5, 6)
