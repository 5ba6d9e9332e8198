"""The scheduler against a real API server: preemption, missing claims and custom profiles."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster.testing import ControlPlane
from tests.integration.scheduled_pods import PODS, cluster, node_of, patch, pod
from tests.integration.single_process import call
from tests.waiting import eventually

GPU = "example.com/gpu"


def condition(plane: ControlPlane, name: str) -> dict[str, Any]:
    conditions = call(plane, f"{PODS}/{name}")["status"].get("conditions") or []
    return next((c for c in conditions if c["type"] == "PodScheduled"), {})


def test_higher_priority_pod_preempts_for_a_device_and_others_wait_for_claims() -> None:
    with cluster() as plane:
        one_gpu = {GPU: "1"}
        patch(plane, "node node-1 --subresource=status", {"status": {"capacity": one_gpu, "allocatable": one_gpu}})
        important = {"metadata": {"name": "important"}, "value": 1000}
        call(plane, "/apis/scheduling.k8s.io/v1/priorityclasses", important)
        apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "elsewhere"}}}
        rules = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
        call(plane, PODS, pod("lesser", limits=one_gpu, affinity=rules))
        eventually(lambda: node_of(plane, "lesser") == "node-1", "the first pod has the device")

        call(plane, PODS, pod("greater", limits=one_gpu, priorityClassName="important"))
        eventually(lambda: node_of(plane, "greater") == "node-1", "the more important one has it")
        names = [obj["metadata"]["name"] for obj in call(plane, PODS)["items"]]
        assert names == ["greater"]
        events = "/api/v1/namespaces/default/events"
        eventually(lambda: any(event["reason"] == "Preempted" for event in call(plane, events)["items"]), "the Event")

        claim: dict[str, Any] = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        claim["storageClassName"] = ""  # static binding, with no matching volume
        metadata = {"name": "data"}
        call(plane, "/api/v1/namespaces/default/persistentvolumeclaims", {"metadata": metadata, "spec": claim})
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        call(plane, PODS, pod("with-data", volumes=[volume]))
        call(plane, PODS, pod("with-claim", resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}]))
        unbound = "0/2 nodes are available: pod has unbound immediate PersistentVolumeClaims. not found"
        eventually(lambda: condition(plane, "with-data").get("message") == unbound, "the pod waits for its volume")
        assert condition(plane, "with-claim") == {}, "it is not even tried without its claim"

        devices = {"devices": {"requests": [{"name": "one", "exactly": {"deviceClassName": "gpu"}}]}}
        selector = {"selectors": [{"cel": {"expression": "true"}}]}
        call(plane, "/apis/resource.k8s.io/v1/deviceclasses", {"metadata": {"name": "gpu"}, "spec": selector})
        claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
        call(plane, claims, {"metadata": {"name": "gpu"}, "spec": devices})
        unallocated = (
            "0/2 nodes are available: 2 cannot allocate all claims. still not schedulable, "
            "preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
        )
        eventually(lambda: condition(plane, "with-claim").get("message") == unallocated, "it waits for its device")

        pool = {"name": "node-2", "generation": 1, "resourceSliceCount": 1}
        offer = {"driver": "gpu.example.com", "nodeName": "node-2", "pool": pool, "devices": [{"name": "gpu0"}]}
        call(plane, "/apis/resource.k8s.io/v1/resourceslices", {"metadata": {"name": "n2"}, "spec": offer})
        eventually(lambda: node_of(plane, "with-claim") == "node-2", "it goes where its device is")
        claim = call(plane, f"{claims}/gpu")
        [result] = claim["status"]["allocation"]["devices"]["results"]
        assert result == {"request": "one", "driver": "gpu.example.com", "pool": "node-2", "device": "gpu0"}
        assert [user["name"] for user in claim["status"]["reservedFor"]] == ["with-claim"]


@contextlib.contextmanager
def second_scheduler(plane: ControlPlane, configuration: Path) -> Iterator[None]:
    argv = [sys.executable, "-m", "cluster.scheduler", f"--config={configuration}", "--secure-port=0"]
    process = subprocess.Popen([*argv, f"--kubeconfig={plane.kubeconfig}", "--leader-elect=false"])
    try:
        yield
    finally:
        process.terminate()
        assert process.wait(20) == 0


def test_second_scheduler_uses_its_own_profiles(tmp_path: Path) -> None:
    configuration = tmp_path / "scheduler.yaml"
    configuration.write_text(
        """
        apiVersion: kubescheduler.config.k8s.io/v1
        kind: KubeSchedulerConfiguration
        profiles:
        - schedulerName: first-node
          pluginConfig:
          - name: NodeAffinity
            args:
              addedAffinity:
                requiredDuringSchedulingIgnoredDuringExecution:
                  nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [node-1]}]}]
        - schedulerName: second-node
          pluginConfig:
          - name: NodeAffinity
            args:
              addedAffinity:
                requiredDuringSchedulingIgnoredDuringExecution:
                  nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [node-2]}]}]
        """
    )
    with cluster() as plane, second_scheduler(plane, configuration):
        for number in range(2):
            call(plane, PODS, pod(f"first-{number}", schedulerName="first-node"))
            call(plane, PODS, pod(f"second-{number}", schedulerName="second-node"))

        def placed() -> list[str]:
            return [obj["spec"].get("nodeName", "") for obj in call(plane, PODS)["items"]]

        eventually(lambda: placed() == ["node-1", "node-1", "node-2", "node-2"], "all are where their profiles say")
