"""
A database as Helm charts define it (no StorageClass, non-root, a subPath), whose data outlives its Pod; and a
fixed-size volume that is restored from a snapshot.
"""

import pytest

from tests.machines.conftest import WEB, Operator, long_run, on_host
from tests.waiting import eventually

DATABASE = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: database, namespace: default}}
spec:
  serviceName: database
  selector: {{matchLabels: {{app: database}}}}
  template:
    metadata: {{labels: {{app: database}}}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {{runAsUser: 1001, runAsGroup: 1001, fsGroup: 1001}}
      containers:
      - name: main
        image: "{WEB}"
        command: [sleep, infinity]
        volumeMounts: [{{name: data, mountPath: /data, subPath: files}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 64Mi}}}}}}
"""


@pytest.fixture(scope="module")
def database(cluster: Operator) -> Operator:
    cluster.kubectl("apply", "-f", "-", stdin=DATABASE)
    cluster.kubectl("rollout", "status", "statefulset/database", "--timeout=90s")
    return cluster


def test_data_outlives_its_pod(database: Operator) -> None:
    database.kubectl("exec", "database-0", "--", "sh", "-c", "echo kept > /data/file")
    home = database.get("pod", "database-0")["spec"]["nodeName"]

    database.kubectl("delete", "pod", "database-0")

    # The StatefulSet may still report ready, so query the replacement Pod directly.
    read = ("exec", "database-0", "--", "cat", "/data/file")
    eventually(lambda: database.try_kubectl(*read).out == "kept\n", "the data is there again", timeout=90)
    assert database.get("pod", "database-0")["spec"]["nodeName"] == home


def test_container_is_visible_with_its_user_and_to_ctr(database: Operator) -> None:
    # The previous test replaced the Pod, and exec works before the kubelet reports the container.
    database.kubectl("wait", "--for=condition=Ready", "pod/database-0", "--timeout=90s")
    pod = database.get("pod", "database-0")
    (status,) = pod["status"]["containerStatuses"]
    number = int(pod["spec"]["nodeName"].rpartition("-")[2])

    assert status["user"] == {"linux": {"uid": 1001, "gid": 1001, "supplementalGroups": [1001]}}
    assert status["containerID"].removeprefix("containerd://") in on_host(database, number, "ctr containers list -q")
    on_host(database, number, "test -S $(sed -n 's|^runtime-endpoint: unix://||p' /etc/crictl.yaml)")


def test_the_volume_is_deleted_with_its_claim(database: Operator) -> None:
    volume = database.get("pvc", "data-database-0")["spec"]["volumeName"]

    database.kubectl("delete", "statefulset/database", "pvc/data-database-0")

    eventually(lambda: volume not in database.kubectl("get", "pv", "-o", "name"), "the volume is gone", timeout=60)


DISK = f"""
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {{name: disks}}
provisioner: local.hanse.io
parameters: {{backing: image}}
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: first, namespace: default}}
spec: {{storageClassName: disks, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: writer, namespace: default}}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: "{WEB}"
    # It asks for more than there is.
    command: [sh, -c, "echo kept > /data/file; sync; ! dd if=/dev/zero of=/data/rest bs=1M count=20"]
    volumeMounts: [{{name: data, mountPath: /data}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: first}}}}]
"""
COPY = f"""
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {{name: then, namespace: default}}
spec: {{source: {{persistentVolumeClaimName: first}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: second, namespace: default}}
spec:
  storageClassName: disks
  accessModes: [ReadWriteOnce]
  resources: {{requests: {{storage: 16Mi}}}}
  dataSource: {{apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: then}}
---
apiVersion: v1
kind: Pod
metadata: {{name: reader, namespace: default}}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: "{WEB}"
    command: [grep, kept, /data/file]
    volumeMounts: [{{name: data, mountPath: /data}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: second}}}}]
"""


@long_run
def test_full_volume_is_restored_from_a_snapshot(cluster: Operator) -> None:
    for manifests, pod in ((DISK, "writer"), (COPY, "reader")):
        cluster.kubectl("apply", "-f", "-", stdin=manifests)
        done = ("--for=jsonpath={.status.phase}=Succeeded", "--timeout=180s")
        cluster.kubectl("wait", f"pod/{pod}", *done, timeout=200)
    cluster.kubectl("delete", "-f", "-", "--timeout=120s", stdin=f"{COPY}---{DISK}", timeout=150)


RECYCLED = f"""
apiVersion: v1
kind: PersistentVolume
metadata: {{name: recycled}}
spec:
  capacity: {{storage: 1Mi}}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Recycle
  hostPath: {{path: /var/tmp/recycled, type: DirectoryOrCreate}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: recycled}}
spec: {{storageClassName: "", accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: recycled}}
spec:
  restartPolicy: Never
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: recycled}}}}]
  containers:
  - {{name: main, image: "{WEB}", command: [touch, /data/.old], volumeMounts: [{{name: data, mountPath: /data}}]}}
"""


def test_recycled_volume_is_emptied_on_the_node_that_used_it(cluster: Operator) -> None:
    cluster.kubectl("apply", "-f", "-", stdin=RECYCLED)
    cluster.kubectl("wait", "pod/recycled", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=90s")
    number = int(cluster.get("pod", "recycled")["spec"]["nodeName"].rpartition("-")[2])
    assert on_host(cluster, number, "ls -A /var/tmp/recycled") == ".old\n"

    cluster.kubectl("delete", "pod/recycled", "pvc/recycled")

    cluster.kubectl("wait", "pv/recycled", "--for=jsonpath={.status.phase}=Available", "--timeout=90s")
    on_host(cluster, number, "rmdir /var/tmp/recycled")
    cluster.kubectl("delete", "pv/recycled")
