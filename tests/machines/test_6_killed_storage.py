"""Kill the volume binder and the kubelet at every step, and check that the final state is unaffected."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.csi_driver import NAME as DRIVER
from tests.machines.attached_volumes import attached_volumes, state_of_driver
from tests.machines.conftest import NAME, WEB, Operator, long_run, on_host
from tests.machines.killed_controllers import killed_after_writes, writes_of
from tests.waiting import eventually

pytestmark = long_run
STATEFUL = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: kept, namespace: default}}
spec:
  serviceName: kept
  replicas: 3
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: kept}}}}
  template:
    metadata: {{labels: {{app: kept}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {{name: main, image: "{WEB}", imagePullPolicy: Never, volumeMounts: [{{name: data, mountPath: /data}}]}}
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}
"""


def masters_of(cluster: Operator) -> list[int]:
    nodes = cluster.get("nodes", "-l", "node-role.kubernetes.io/control-plane")["items"]
    return sorted(int(node["metadata"]["name"].removeprefix(f"{NAME}-")) for node in nodes)


def volumes_of(cluster: Operator, claims: str) -> list[Any]:
    """Return the volumes of the claims whose names have this prefix."""
    volumes = cluster.get("pv")["items"]
    return [volume for volume in volumes if volume["spec"].get("claimRef", {}).get("name", "").startswith(claims)]


def test_a_binder_that_is_killed_after_each_of_its_writes_binds_each_claim_once(cluster: Operator) -> None:
    with killed_after_writes(cluster, masters_of(cluster), "persistentvolumes", "persistentvolumeclaims") as master:
        cluster.kubectl("apply", "-f", "-", stdin=STATEFUL)
        ready = ("get", "statefulset", "kept", "-o", "jsonpath={.status.readyReplicas}")
        eventually(lambda: cluster.kubectl(*ready) == "3", "all run", timeout=300)
        claims = {claim["metadata"]["name"]: claim for claim in cluster.get("pvc", "-l", "app=kept")["items"]}
        assert sorted(claims) == ["data-kept-0", "data-kept-1", "data-kept-2"]
        volumes = volumes_of(cluster, "data-kept-")
        assert {obj["status"]["phase"] for obj in (*claims.values(), *volumes)} == {"Bound"}
        assert sorted(volume["spec"]["claimRef"]["name"] for volume in volumes) == sorted(claims)
        assert {volume["metadata"]["name"] for volume in volumes} == {
            claim["spec"]["volumeName"] for claim in claims.values()
        }

        cluster.kubectl("delete", "statefulset/kept")
        cluster.kubectl("delete", "pvc", "-l", "app=kept", "--timeout=200s")
        eventually(lambda: not volumes_of(cluster, "data-kept-"), "their volumes are gone", timeout=200)
        killed = writes_of(cluster, master)
    print(f"killed {len(killed)} times:", *sorted({write.split()[0] for write in killed}))
    assert len(killed) >= 12


DISKS = f"""
apiVersion: v1
kind: PersistentVolume
metadata: {{name: killed-files}}
spec:
  capacity: {{storage: 1Gi}}
  accessModes: [ReadWriteOnce]
  csi: {{driver: {DRIVER}, volumeHandle: killed-files}}
  claimRef: {{namespace: default, name: killed-files}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {{name: killed-device}}
spec:
  capacity: {{storage: 1Gi}}
  volumeMode: Block
  accessModes: [ReadWriteOnce]
  csi: {{driver: {DRIVER}, volumeHandle: killed-device}}
  claimRef: {{namespace: default, name: killed-device}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: killed-files, namespace: default}}
spec: {{storageClassName: "", accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: killed-device, namespace: default}}
spec:
  storageClassName: ""
  volumeMode: Block
  accessModes: [ReadWriteOnce]
  resources: {{requests: {{storage: 1Gi}}}}
"""
POD = f"""
apiVersion: v1
kind: Pod
metadata: {{name: killed, namespace: default}}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: "{WEB}"
    imagePullPolicy: Never
    volumeMounts: [{{name: files, mountPath: /files}}, {{name: own, mountPath: /own}}]
    volumeDevices: [{{name: device, devicePath: /dev/disk}}]
  volumes:
  - {{name: files, persistentVolumeClaim: {{claimName: killed-files}}}}
  - {{name: device, persistentVolumeClaim: {{claimName: killed-device}}}}
  - {{name: own, csi: {{driver: {DRIVER}}}}}
"""
STEPS = ("Stage", "Publish", "Expand", "Unpublish", "Unstage")


@pytest.fixture
def disks(cluster: Operator) -> Iterator[None]:
    """Bound volumes that have grown beyond the size recorded in their claims."""
    cluster.kubectl("apply", "-f", "-", stdin=DISKS)
    bound = ("get", "pvc", "killed-files", "killed-device", "-o", "jsonpath={.items[*].status.phase}")
    eventually(lambda: cluster.kubectl(*bound) == "Bound Bound", "the claims are bound", timeout=60)
    grown = json.dumps({"spec": {"capacity": {"storage": "2Gi"}}})
    for name in ("killed-files", "killed-device"):
        cluster.kubectl("patch", "pv", name, "--patch", grown)
    yield
    with contextlib.suppress(AssertionError):
        cluster.kubectl("delete", "pod", "killed", "--ignore-not-found", "--timeout=60s")
    cluster.kubectl("delete", "-f", "-", "--ignore-not-found", stdin=DISKS)


def test_a_kubelet_that_is_killed_at_each_call_mounts_nothing_twice_and_leaves_nothing(
    cluster: Operator, disks: None
) -> None:
    node = cluster.get("nodes", "-l", "!node-role.kubernetes.io/control-plane")["items"][0]["metadata"]["name"]
    number = int(node.removeprefix(f"{NAME}-"))

    def mounts() -> list[str]:
        return on_host(cluster, number, f"grep -E 'csi|{DRIVER}' /proc/mounts | cut -d' ' -f2 || true").split()

    # Container-based machines start without loop devices.
    loops = "; ".join(f"test -e /dev/loop{device} || mknod /dev/loop{device} b 7 {device}" for device in range(8))
    on_host(cluster, number, f"test -e /dev/loop-control || mknod /dev/loop-control c 10 237; {loops}")
    before = mounts()
    with attached_volumes(cluster, [number], kills=2) as attacher:
        cluster.kubectl("apply", "-f", "-", stdin=POD.replace("NODE", node))
        cluster.kubectl("wait", "--for=condition=Ready", "pod/killed", "--timeout=300s", timeout=310)
        running = mounts()
        assert len(running) == len(set(running)) > len(before)
        assert len(state_of_driver(cluster, number)["published"]) == 3
        cluster.kubectl("exec", "killed", "--", "sh", "-c", "echo kept > /files/word; test -b /dev/disk")

        cluster.kubectl("delete", "pod/killed", "--timeout=300s", timeout=310)
        eventually(lambda: mounts() == before, "nothing is mounted", timeout=200)
        eventually(lambda: not attacher.nodes, "nothing is attached", timeout=200)
        state = state_of_driver(cluster, number)
    assert (state["staged"], state["published"], state["refusals"]) == ({}, {}, [])
    assert {f"{when} Node{step}Volume" for when in ("before", "after") for step in STEPS} <= state["met"].keys()
    print("the kubelet was killed", sum(min(2, times) for times in state["met"].values()), "times")
