"""
Claims write without limit for four minutes, beside a busy PostgreSQL whose copies are taken but not collected.

One of them shares the Btrfs image with the database. The other is a plain directory, whose size no kernel enforces.
The volumes and the kubelet's own files are on one small disk, so filling it would evict the database.
"""

import json
import re
import time

import pytest

from tests.machines.conftest import NAME, on_host, operator as operator
from tests.soak.clusters import small_cluster
from tests.soak.postgresql import IMAGE, SINGLE_SERVER, load_postgresql, query
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1400)

SECONDS, COPY_SECONDS, MIB = 240, 30, 2**20
PROXY = f"/api/v1/nodes/{NAME}-1/proxy"
SMALL_DISK = """set -e
systemctl stop kubelet
truncate -s 4G /var/disk; mkfs.ext4 -q -m0 /var/disk; mkdir -p /mnt/disk /var/lib/hanse/volumes
test -e /dev/loop-control || mknod /dev/loop-control c 10 237
for n in $(seq 0 255); do test -e /dev/loop$n || mknod /dev/loop$n b 7 $n; done
mount -o loop /var/disk /mnt/disk
mkdir /mnt/disk/volumes; cp -a /var/lib/kubelet /mnt/disk/kubelet
mount --bind /mnt/disk/kubelet /var/lib/kubelet; mount --bind /mnt/disk/volumes /var/lib/hanse/volumes
systemctl start kubelet
"""
CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local-btrfs}
provisioner: local.hanse.io
parameters: {backing: btrfs}
volumeBindingMode: WaitForFirstConsumer
"""
WRITER = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {storageClassName: NAME, accessModes: [ReadWriteOnce], resources: {requests: {storage: 128Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: IMAGE
    command: [sh, -c, "while sleep 1; do head -c 30M /dev/zero >> /data/log; done"]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}]
""".replace("IMAGE", IMAGE)
WRITERS = ("local-btrfs", "local")


@pytest.fixture(scope="module")
def cluster(operator):
    with small_cluster(operator, 1):
        load_postgresql(operator, NAME)
        on_host(operator, 1, SMALL_DISK)
        operator.kubectl("create", "-f", "-", stdin=CLASS)
        try:
            yield operator
        finally:
            print(operator.kubectl("get", "events"), on_host(operator, 1, "journalctl -u kubelet -n 60; df -m"))


def disk_used(cluster):
    return int(on_host(cluster, 1, "df -B1 --output=used /mnt/disk | tail -1"))


def used_by_claim(cluster):
    lines = cluster.kubectl("get", "--raw", f"{PROXY}/metrics").splitlines()
    samples = [line for line in lines if line.startswith("kubelet_volume_stats_used_bytes{")]
    return {line.split('"')[3]: float(line.split()[-1]) / MIB for line in samples}


def test_database_does_not_suffer_from_claims_that_write_without_limit(cluster):
    database = SINGLE_SERVER.replace("4Gi}}}", "512Mi}}, storageClassName: local-btrfs}")
    cluster.kubectl("apply", "-f", "-", stdin=database.replace("-c jit=off", "-c jit=off -c max_wal_size=128MB"))
    cluster.kubectl("rollout", "status", "statefulset/db", "--timeout=300s", timeout=330)
    cluster.kubectl("exec", "db-0", "--", "pgbench", "-qi", "-s5", timeout=300)
    volume, before = cluster.get("pvc", "data-db-0")["spec"]["volumeName"], disk_used(cluster)
    for name in WRITERS:
        cluster.kubectl("apply", "-f", "-", stdin=WRITER.replace("NAME", name))

    load = f"pgbench -n -R40 -T{SECONDS} > /tmp/load 2>&1; echo $? > /tmp/code"
    cluster.kubectl("exec", "db-0", "--", "sh", "-c", f"({load}) > /dev/null 2>&1 &")
    began = time.monotonic()
    for number in range(SECONDS // COPY_SECONDS):
        # As for a standby that is off, the first copy stays. As for backups, each later one replaces the last.
        cluster.kubectl("replace", "--raw", f"{PROXY}/hanse/copies/n{number}?volumes={volume}", "-f", "-", stdin="{}")
        if number > 1:
            cluster.kubectl("delete", "--raw", f"{PROXY}/hanse/volumes/{volume}/copies/n{number - 1}")
        time.sleep(max(began + (number + 1) * COPY_SECONDS - time.monotonic(), 0))
        print(used_by_claim(cluster), disk_used(cluster) // MIB, flush=True)
    eventually(lambda: not cluster.try_kubectl("exec", "db-0", "--", "test", "-s", "/tmp/code").code, "the load ends")
    code, _, report = cluster.kubectl("exec", "db-0", "--", "cat", "/tmp/code", "/tmp/load").partition("\n")
    assert code == "0", report
    assert f"actually processed: {query(cluster, 'default', 'select count(*) from pgbench_history')}\n" in report
    assert not re.search("No space|quota|PANIC", cluster.kubectl("logs", "db-0"))
    assert cluster.get("pod", "db-0")["status"]["containerStatuses"][0]["restartCount"] == 0
    events = cluster.get("events", "-A")["items"]
    assert not {"Evicted", "EvictionThresholdMet", "NodeHasDiskPressure"} & {event["reason"] for event in events}

    used = used_by_claim(cluster)
    assert 120 < used["local-btrfs"] <= 256
    assert 80 < used["data-db-0"] < 512 < used["local"]
    assert "VolumeOverSize" in json.dumps(cluster.get("pod", "local")["status"]["containerStatuses"])
    status = cluster.provision("status", NAME)
    print(report, status.out)
    assert status.code == 1
    for name in WRITERS:
        assert f"Claim default/{name} on node" in " ".join(status.out.split())
        about = {"PersistentVolumeClaim", name, "Warning"}
        assert any(
            {each["involvedObject"]["kind"], each["involvedObject"]["name"], each["type"]} == about for each in events
        )
    assert "Claim default/data-db-0 on node" not in status.out

    assert disk_used(cluster) > before + 1000 * MIB
    cluster.kubectl("delete", "--raw", f"{PROXY}/hanse/volumes/{volume}/copies/n0")
    cluster.kubectl("delete", "pod,pvc", *WRITERS)
    assert cluster.provision("backup", "delete", NAME, "--namespace=default", "--deletion=last", "--yes").code == 0
    eventually(lambda: disk_used(cluster) < before + 330 * MIB, "the host has the space back", 180)
    eventually(lambda: " on node " not in cluster.provision("status", NAME).out, "the status names no claim", 120)
