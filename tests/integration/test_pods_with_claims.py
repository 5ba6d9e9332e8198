"""Pods with WaitForFirstConsumer claims, using the scheduler, controllers and API server together."""

from collections.abc import Iterator
from typing import Any

import pytest

from cluster.testing import ControlPlane
from tests.integration.scheduled_pods import PODS, cluster, node_of, patch, pod
from tests.integration.single_process import call
from tests.waiting import eventually

CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
SELECTED = "volume.kubernetes.io/selected-node"
SIZE = {"storage": "1Gi"}


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with cluster() as running:
        yield running


def storage_class(plane: ControlPlane, name: str, provisioner: str) -> None:
    late = {"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}
    call(plane, "/apis/storage.k8s.io/v1/storageclasses", late)


def claim_and_pod(plane: ControlPlane, name: str, class_name: str | None = None) -> None:
    """Create a claim and a Pod that uses it. A `class_name` of None uses the default class."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": SIZE}, "storageClassName": class_name}
    call(plane, CLAIMS, {"metadata": {"name": name}, "spec": spec})
    call(plane, PODS, pod(name, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": name}}]))


def volume(name: str, class_name: str, node_name: str, **spec: Any) -> dict[str, Any]:
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node_name]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    more = {"storageClassName": class_name, "nodeAffinity": affinity, **spec}
    return {"metadata": {"name": name}, "spec": {"accessModes": ["ReadWriteOnce"], "capacity": SIZE, **more}}


def selected(plane: ControlPlane, name: str) -> str:
    return (call(plane, f"{CLAIMS}/{name}")["metadata"].get("annotations") or {}).get(SELECTED, "")


def volumes_of(plane: ControlPlane, namespace: str) -> list[str]:
    """Return the names of the namespace's claims that have a volume."""
    references = [volume["spec"].get("claimRef") or {} for volume in call(plane, VOLUMES)["items"]]
    return [reference["name"] for reference in references if reference.get("namespace") == namespace]


def names(plane: ControlPlane, path: str) -> list[str]:
    return [item["metadata"]["name"] for item in call(plane, path)["items"]]


def test_pod_is_scheduled_where_its_delayed_claim_gets_a_volume(plane: ControlPlane) -> None:
    storage_class(plane, "made", "disks.example.com")
    claim_and_pod(plane, "data", "made")
    eventually(lambda: bool(selected(plane, "data")), "the claim says where its volume is to be")
    patch(plane, "pvc data", {"metadata": {"annotations": {SELECTED: None}}})  # as a provisioner does on failure
    eventually(lambda: bool(selected(plane, "data")), "another try")
    assert node_of(plane, "data") == ""

    chosen, uid = selected(plane, "data"), call(plane, f"{CLAIMS}/data")["metadata"]["uid"]
    holder = {"kind": "PersistentVolumeClaim", "namespace": "default", "name": "data", "uid": uid}
    disk = {"csi": {"driver": "disks.example.com", "volumeHandle": "disk-1"}}
    call(plane, VOLUMES, volume("made-1", "made", chosen, claimRef=holder, **disk))
    eventually(lambda: node_of(plane, "data") == chosen, "the pod is where its volume is")
    attachments = "/apis/storage.k8s.io/v1/volumeattachments"
    eventually(lambda: bool(call(plane, attachments)["items"]), "the volume is to be attached there")
    [attachment] = call(plane, attachments)["items"]
    assert attachment["spec"]["nodeName"] == chosen

    storage_class(plane, "by-hand", "kubernetes.io/no-provisioner")
    call(plane, VOLUMES, volume("disk-2", "by-hand", "node-2", local={"path": "/disk"}))
    claim_and_pod(plane, "old", "by-hand")
    eventually(lambda: node_of(plane, "old") == "node-2", "the pod is where the volume is")
    assert call(plane, f"{CLAIMS}/old")["spec"]["volumeName"] == "disk-2"

    claim_and_pod(plane, "new")
    eventually(lambda: bool(node_of(plane, "new")), "a pod whose volume is made by the cluster itself")
    assert selected(plane, "new") == node_of(plane, "new")


def test_claim_is_deleted_after_its_last_pod_and_with_its_namespace(plane: ControlPlane) -> None:
    claim_and_pod(plane, "used")
    eventually(lambda: bool(node_of(plane, "used")), "the pod has its volume")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": SIZE}}
    call(plane, CLAIMS, {"metadata": {"name": "unused"}, "spec": spec})
    for name in ("used", "unused"):
        call(plane, f"{CLAIMS}/{name}", method="DELETE")
    eventually(lambda: "unused" not in names(plane, CLAIMS), "the controller has handled the later deletion")
    kept = call(plane, f"{CLAIMS}/used")
    assert kept["status"]["phase"] == "Bound", "its pod is still there"
    assert "deletionTimestamp" in kept["metadata"]
    call(plane, f"{PODS}/used?gracePeriodSeconds=0", method="DELETE")
    eventually(lambda: "used" not in names(plane, CLAIMS) + volumes_of(plane, "default"), "claim and volume go")

    call(plane, "/api/v1/namespaces", {"metadata": {"name": "many"}})
    home = "/api/v1/namespaces/many"
    claims = [f"data-{number}" for number in range(20)]
    for name in claims:
        call(plane, f"{home}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
    eventually(lambda: call(plane, f"{home}/serviceaccounts")["items"], "the default ServiceAccount is there")
    call(plane, f"{home}/pods", pod("all", volumes=volumes))
    eventually(lambda: len(volumes_of(plane, "many")) == len(claims), "each claim has a volume of its own")
    call(plane, home, method="DELETE")
    eventually(lambda: not volumes_of(plane, "many"), "no volume is left")
    eventually(lambda: "many" not in names(plane, "/api/v1/namespaces"), "the namespace is gone")
