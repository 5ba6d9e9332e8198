"""Pods with WaitForFirstConsumer claims, using the scheduler, controllers and API server together."""

import time
from typing import Any

from cluster.testing import ControlPlane
from tests.integration.scheduled_pods import PODS, cluster, node_of, patch, pod
from tests.integration.single_process import call
from tests.waiting import eventually

CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
SELECTED = "volume.kubernetes.io/selected-node"
SIZE = {"storage": "1Gi"}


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


def test_pod_is_scheduled_where_its_delayed_claim_gets_a_volume() -> None:
    with cluster() as plane:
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


def test_claim_is_deleted_after_its_last_pod_and_with_its_namespace() -> None:
    with cluster() as plane:
        claim_and_pod(plane, "used")
        eventually(lambda: bool(node_of(plane, "used")), "the pod has its volume")
        call(plane, f"{CLAIMS}/used", method="DELETE")
        time.sleep(2)
        kept = call(plane, f"{CLAIMS}/used")
        assert kept["status"]["phase"] == "Bound", "its pod is still there"
        assert "deletionTimestamp" in kept["metadata"]
        call(plane, f"{PODS}/used?gracePeriodSeconds=0", method="DELETE")
        eventually(
            lambda: not call(plane, CLAIMS)["items"] and not call(plane, VOLUMES)["items"], "claim and volume go"
        )

        call(plane, "/api/v1/namespaces", {"metadata": {"name": "many"}})
        home = "/api/v1/namespaces/many"
        names = [f"data-{number}" for number in range(20)]
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": SIZE}}
        for name in names:
            call(plane, f"{home}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})
        volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
        eventually(lambda: call(plane, f"{home}/serviceaccounts")["items"], "the default ServiceAccount is there")
        call(plane, f"{home}/pods", pod("all", volumes=volumes))
        eventually(lambda: len(call(plane, VOLUMES)["items"]) == len(names), "each claim has a volume of its own")
        call(plane, home, method="DELETE")
        eventually(lambda: not call(plane, VOLUMES)["items"], "no volume is left")

        def existing() -> list[str]:
            return [namespace["metadata"]["name"] for namespace in call(plane, "/api/v1/namespaces")["items"]]

        eventually(lambda: "many" not in existing(), "the namespace is gone")
