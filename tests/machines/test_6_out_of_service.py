"""When a partitioned node gets the out-of-service taint, its attached volume moves with its Pod."""

import time
from typing import Any

from tests.csi_driver import NAME as DRIVER
from tests.machines.attached_volumes import attached_volumes
from tests.machines.conftest import NAME, WEB, Operator, long_run, machine_address
from tests.machines.packet_filters import dropping
from tests.waiting import eventually

pytestmark = long_run
GRACE = 50  # seconds without a heartbeat until a node is marked unreachable
TAINT = "node.kubernetes.io/out-of-service"

DATABASE = f"""
apiVersion: v1
kind: PersistentVolume
metadata: {{name: disk}}
spec:
  capacity: {{storage: 1Gi}}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  csi: {{driver: {DRIVER}, volumeHandle: disk-1}}
  claimRef: {{namespace: default, name: data-moved-0}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: moved, namespace: default}}
spec:
  serviceName: moved
  selector: {{matchLabels: {{app: moved}}}}
  template:
    metadata: {{labels: {{app: moved}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {{name: main, image: "{WEB}", imagePullPolicy: Never, volumeMounts: [{{name: data, mountPath: /data}}]}}
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{storageClassName: "", accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
"""


def is_ready(node: Any) -> bool:
    return any(c["type"] == "Ready" and c["status"] == "True" for c in node["status"]["conditions"])


def number_of(node: str) -> int:
    return int(node.removeprefix(f"{NAME}-"))


def running_pod(cluster: Operator, elsewhere_than: str = "") -> Any:
    for pod in cluster.get("pods", "-l", "app=moved")["items"]:
        if pod["status"].get("phase") == "Running" and pod["spec"]["nodeName"] != elsewhere_than:
            return pod
    return None


def test_a_volume_leaves_a_node_that_is_out_of_service(cluster: Operator) -> None:
    nodes = cluster.get("nodes")["items"]
    workers = [node["metadata"]["name"] for node in nodes if not node["spec"].get("taints")]
    others = [number_of(node["metadata"]["name"]) for node in nodes if node["metadata"]["name"] not in workers]
    masters = ", ".join(machine_address(cluster, number) for number in others)
    with attached_volumes(cluster, map(number_of, workers)) as attacher:
        cluster.kubectl("apply", "-f", "-", stdin=DATABASE)
        lost = eventually(lambda: running_pod(cluster), "the Pod runs", timeout=60)["spec"]["nodeName"]
        assert attacher.nodes == {"disk": lost}

        with dropping(cluster, [number_of(lost)], f"ip saddr {{ {masters} }}", f"ip daddr {{ {masters} }}"):
            eventually(lambda: not is_ready(cluster.get("node", lost)), "the node is given up", timeout=GRACE + 30)
            assert running_pod(cluster, elsewhere_than=lost) is None
            began = time.monotonic()
            cluster.kubectl("taint", "node", lost, f"{TAINT}=nodeshutdown:NoExecute")
            pod = eventually(lambda: running_pod(cluster, elsewhere_than=lost), "it runs elsewhere")
            print(f"runs elsewhere {time.monotonic() - began:.1f} s after the taint")
            assert attacher.nodes == {"disk": pod["spec"]["nodeName"]}

        eventually(lambda: is_ready(cluster.get("node", lost)), "the node is back", timeout=60)
        cluster.kubectl("taint", "node", lost, f"{TAINT}-")
        eventually(
            lambda: not cluster.get("node", lost)["status"].get("volumesInUse"), "nothing is left there", timeout=60
        )
        assert attacher.nodes == {"disk": pod["spec"]["nodeName"]}
        cluster.kubectl("delete", "statefulset/moved", "pvc/data-moved-0", "--timeout=90s")
        eventually(lambda: not attacher.nodes, "the volume is nowhere", timeout=60)
        cluster.kubectl("delete", "pv/disk", "--timeout=60s")
