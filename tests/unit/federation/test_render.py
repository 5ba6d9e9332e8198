"""A member receives the resource template with its replica share and without member-owned fields."""

from typing import Any

import pytest

from cluster.machinery.objects import Key
from federation.controllers.member_sync.rendering import render_for_member
from federation.placement.assignments import ClusterAssignment
from federation.placement.dependencies import apply_order, dependencies_of
from federation.placement.kind_rules import KindPaths
from federation.placement.members import Member
from federation.placement.plans import Assignment
from federation.placement.rendering.render import APPLIED, MANAGED, TEMPLATE_UID, render, with_hash
from federation.placement.rollout.release import Release


def service(**spec: Any) -> dict[str, Any]:
    ports = [{"port": 80, "protocol": "TCP", "nodePort": 31000}, {"port": 81, "protocol": "TCP", "nodePort": 30081}]
    key = 'k:{"port":81,"protocol":"TCP"}'
    owned: dict[str, Any] = {"f:spec": {"f:ports": {key: {".": {}, "f:port": {}, "f:nodePort": {}}}, "f:type": {}}}
    metadata = {
        "name": "web",
        "namespace": "shop",
        "uid": "u1",
        "resourceVersion": "7",
        "finalizers": ["federation.hanse.io/members"],
        "ownerReferences": [{"uid": "x"}],
        "managedFields": [{"manager": "kubectl", "fieldsV1": owned}],
        "annotations": {"federation.kubernetes.io/x": "y", "note": "kept"},
    }
    spec = {"type": "NodePort", "clusterIP": "10.0.0.7", "clusterIPs": ["10.0.0.7"], "ports": ports, **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec, "status": {"loadBalancer": {}}}


def workload(kind: str, **spec: Any) -> dict[str, Any]:
    group = "batch/v1" if kind == "Job" else "apps/v1"
    return {"apiVersion": group, "kind": kind, "metadata": {"name": "w", "namespace": "n"}, "spec": spec}


def test_a_service_keeps_what_its_user_set_and_loses_what_the_server_allocated() -> None:
    rendered = render(service(), Assignment("eu"))

    assert rendered["spec"] == {
        "type": "NodePort",
        "ports": [{"port": 80, "protocol": "TCP"}, {"port": 81, "protocol": "TCP", "nodePort": 30081}],
    }
    annotations = {"note": "kept", TEMPLATE_UID: "u1"}
    expected = {"name": "web", "namespace": "shop", "annotations": annotations, "labels": {MANAGED: "true"}}
    assert rendered["metadata"] == expected
    assert "status" not in rendered


def test_a_headless_service_stays_headless() -> None:
    rendered = render(service(clusterIP="None", clusterIPs=["None"]), Assignment("eu"))

    assert (rendered["spec"]["clusterIP"], rendered["spec"]["clusterIPs"]) == ("None", ["None"])


def test_a_claim_is_bound_by_each_cluster_whatever_it_was_read_from() -> None:
    bound = {"pv.kubernetes.io/bind-completed": "yes", "volume.kubernetes.io/selected-node": "n1"}
    fields = {"f:spec": {"f:volumeName": {}}}
    for annotations, volume in ((bound, {}), ({}, {"volumeName": "pv-1"})):
        claim: dict[str, Any] = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": "data",
                "namespace": "shop",
                "annotations": dict(annotations),
                "managedFields": [{"manager": "kubectl", "fieldsV1": fields}],
            },
            "spec": {"volumeName": "pv-1", "accessModes": ["ReadWriteOnce"]},
        }
        rendered = render(claim, Assignment("eu"))
        assert rendered["spec"] == {"accessModes": ["ReadWriteOnce"], **volume}
        assert "annotations" not in rendered["metadata"]

        one = {"metadata": {"name": "data", "annotations": dict(annotations)}, "spec": {"volumeName": "pv-1"}}
        ordered = render(workload("StatefulSet", volumeClaimTemplates=[one]), Assignment("eu", 1, ordinal_start=0))
        [made] = ordered["spec"]["volumeClaimTemplates"]
        assert made == {"metadata": {"name": "data"}, "spec": volume}


def test_shares_are_written_except_where_an_autoscaler_decides() -> None:
    assert render(workload("Deployment", replicas=9), Assignment("eu", 4))["spec"] == {"replicas": 4}
    assert render(workload("Deployment", replicas=9), Assignment("eu"))["spec"] == {}
    ordered = render(workload("StatefulSet", replicas=9), Assignment("eu", 4, None, 5))
    assert ordered["spec"] == {"replicas": 4, "ordinals": {"start": 5}}
    job = render(workload("Job", parallelism=9, completions=9), Assignment("eu", 4, 3))
    assert job["spec"] == {"parallelism": 4, "completions": 3}


def test_a_job_loses_the_selector_its_server_made_and_keeps_its_users() -> None:
    labels = {"controller-uid": "1", "app": "x"}
    made = workload("Job", selector={"matchLabels": {"a": "1"}}, template={"metadata": {"labels": labels}})

    assert render(made, Assignment("eu", 1))["spec"] == {
        "template": {"metadata": {"labels": {"app": "x"}}},
        "parallelism": 1,
    }
    made["spec"]["manualSelector"] = True
    assert render(made, Assignment("eu", 1))["spec"]["selector"] == {"matchLabels": {"a": "1"}}


@pytest.mark.parametrize("manual", [False, True])
def test_job_ttl_is_not_propagated(manual: bool) -> None:
    job = workload(
        "Job", parallelism=1, ttlSecondsAfterFinished=60, manualSelector=manual, selector={"matchLabels": {}}
    )
    assert "ttlSecondsAfterFinished" not in render(job, Assignment("eu", 1))["spec"]
    assert job["spec"]["ttlSecondsAfterFinished"] == 60


def test_hash_covers_the_content_and_not_itself() -> None:
    sealed, digest = with_hash(render(service(), Assignment("eu")))

    assert sealed["metadata"]["annotations"][APPLIED] == digest
    assert with_hash(sealed)[1] == digest
    sealed["spec"]["type"] = "ClusterIP"
    assert with_hash(sealed)[1] != digest


def test_dependencies_are_the_objects_that_pods_reference() -> None:
    container = {
        "name": "c",
        "envFrom": [{"configMapRef": {"name": "env-map"}}, {"secretRef": {"name": "env-secret"}}],
        "env": [{"name": "x", "valueFrom": {"secretKeyRef": {"name": "key-secret", "key": "k"}}}, {"name": "y"}],
    }
    projected = {"sources": [{"configMap": {"name": "kube-root-ca.crt"}}, {"secret": {"name": "projected"}}]}
    spec = {
        "serviceAccountName": "robot",
        "imagePullSecrets": [{"name": "pull"}],
        "containers": [container],
        "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}, {"projected": projected}, {"emptyDir": {}}],
    }

    found = dependencies_of(workload("Deployment", template={"spec": spec}))

    assert [(one.kind, one.name) for one in found] == [
        ("ConfigMap", "env-map"),
        ("PersistentVolumeClaim", "data"),
        ("Secret", "env-secret"),
        ("Secret", "key-secret"),
        ("Secret", "projected"),
        ("Secret", "pull"),
        ("ServiceAccount", "robot"),
    ]
    assert {one.namespace for one in found} == {"n"}


def test_dependencies_are_applied_first() -> None:
    kinds = [("example.com/v1", "Widget"), ("apps/v1", "Deployment"), ("v1", "Secret"), ("v1", "Namespace")]
    kinds += [("apiextensions.k8s.io/v1", "CustomResourceDefinition")]

    ordered = apply_order([{"apiVersion": version, "kind": kind} for version, kind in kinds])

    names = [one["kind"] for one in ordered]
    assert names == ["Namespace", "CustomResourceDefinition", "Secret", "Deployment", "Widget"]


def test_staged_custom_workload_gets_its_share_at_its_own_version() -> None:
    head = {"apiVersion": "games.example.com/v1", "kind": "Fleet", "metadata": {"name": "arena", "uid": "u"}}
    patch = '[{"op": "add", "path": "/spec/mode", "value": "fast"}]'
    release = Release(revision="r1", content='{"spec": {"map": "old"}}', overrides=patch)
    part = ClusterAssignment(
        Key("", ""), "u", None, Assignment("east", 2), paths=KindPaths(("spec", "size")), release=release
    )
    rendered = render_for_member({**head, "spec": {"size": 5, "map": "new"}}, part, Member("east"), ())
    assert rendered.obj["spec"] == {"size": 2, "map": "old", "mode": "fast"}
