"""Instant copies of a running Pod on a host without Btrfs: backups, VolumeSnapshots, and streams through the API."""

import asyncio
import json
from pathlib import Path

import pytest

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.data.backups import backup
from cluster.data.copies.instant.availability import Availability
from cluster.data.copies.instant.copies import InstantCopies
from cluster.data.errors import BackupError, Reason
from cluster.data.repositories.repository import Directory, Repository
from federation.applications.command.keys.choice import bucket_at
from federation.applications.command.keys.minio import issue
from tests.copies.sites import transfer
from tests.machines.backed_up import ENVIRONMENT, Database
from tests.machines.conftest import NAME, WEB, machine_address, on_host, run
from tests.machines.released_clusters import programs_of
from tests.s3_server import BUCKET, minio, minio_client, protect_bucket
from tests.strict_bucket import signed_headers, strict_bucket
from tests.waiting import eventually

CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: instant}
provisioner: local.hanse.io
parameters: {backing: btrfs}
volumeBindingMode: WaitForFirstConsumer
"""
SPEC = {"storageClassName": "instant", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}}
COUNTS = "touch /tmp/at-start; while n=$((n+1)); do echo $n 1<>/log/count; echo $n 1<>/data/count; done"
COUNTER = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: "{WEB}"
        command: [sh, -c, "{COUNTS}"]
        resources: {{limits: {{cpu: 100m}}}}
        volumeMounts: [{{name: data, mountPath: /data}}, {{name: log, mountPath: /log}}]
  volumeClaimTemplates:
  - {{metadata: {{name: data}}, spec: {json.dumps(SPEC)}}}
  - {{metadata: {{name: log}}, spec: {json.dumps(SPEC)}}}
"""
IDLE = COUNTER.replace(COUNTS, "touch /tmp/at-start; sleep 86400")
SHARED = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: files}}
spec: {{storageClassName: local, accessModes: [ReadWriteMany], resources: {{requests: {{storage: 64Mi}}}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: "{WEB}"
        command: [sh, -c, "hostname >> /data/starts; touch /tmp/at-start; sleep 86400"]
        volumeMounts: [{{name: data, mountPath: /data}}]
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: files}}}}]
"""
CLAIMS = ["log-db-0", "data-db-0"]


@pytest.fixture(scope="module")
def cluster(operator):
    operator.provision("destroy", NAME, "--purge")
    try:
        done = operator.provision("cluster", NAME, "--nodes=1")
        assert done.code == 0, done.err + done.out
        operator.kubectl("apply", "-f", "-", stdin=CLASS)
        yield operator
    finally:
        operator.provision("destroy", NAME, "--purge")


@pytest.fixture(scope="module")
def source(cluster, tmp_path_factory):
    yield (installed := Database(cluster, "source", tmp_path_factory.mktemp("backups")).install(COUNTER))
    print(installed.kubectl("get", "events"), on_host(cluster, 1, "journalctl -u kubelet -n 40"))


def create_claim(database, name, **spec):
    metadata = {"name": name, "annotations": {"volume.kubernetes.io/selected-node": f"{NAME}-1"}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": SPEC | spec}
    database.kubectl("create", "-f", "-", stdin=json.dumps(claim))
    database.wait_for("pvc", name, lambda status: status.get("phase") == "Bound")


def gateway_of(cluster):
    return json.loads(run(["ip", "-j", "route", "get", machine_address(cluster, 1)]).out)[0]["prefsrc"]


def saved_count(database, claim):
    path = f"/claims/{claim}/data"
    return int(database.restic("dump", f"--path={path}", "latest", f"{path}/count"))


def test_backup_has_both_claims_at_one_instant(source):
    for _ in range(2):
        before = int(source.sh("cat /data/count"))
        created = source.backup("create")["backup"]
        log, data = (saved_count(source, claim) for claim in CLAIMS)
        assert log - data in (0, 1)
        assert data >= before
    assert source.backup("list")["backups"][-1] == created
    assert created["consistency"] == "Instant"
    assert "consistency=Live" in json.loads(source.restic("snapshots", "--json", "--tag=record"))[-1]["tags"]
    assert not source.on_volume("ls $(pwd -P)/../../copies")


async def test_copy_is_sent_through_the_api_and_activated(source, cluster):
    cluster.create_namespace("standby")
    standby = Database(cluster, "standby", "")
    for claim in CLAIMS:
        create_claim(standby, claim)
    async with ApiClient(load_kubeconfig(cluster.kubeconfig)) as client:
        here, there = InstantCopies(client, "source"), InstantCopies(client, "standby")
        assert await here.why_class_unavailable("instant") == await there.why_unavailable(CLAIMS) == ""
        assert "backing: btrfs" in await here.why_class_unavailable("local")
        source.sh("head -c 20000000 /dev/urandom > /data/table")
        sizes = []
        for name, base in (("a", ""), ("b", "a")):
            taken = await here.take(CLAIMS, name)
            assert taken.pause > 0
            sizes.append(sum([await transfer(here, there, claim, name, base) for claim in CLAIMS]))
            print(taken.pause, sizes)
        assert sizes[1] < sizes[0] / 1000
        for claim in CLAIMS:
            await there.activate(claim, "b")
        with pytest.raises(BackupError) as refused:
            await here.activate(CLAIMS[0], "b", replace=True)
        assert refused.value.reason is Reason.CLAIM_IN_USE
    log, data = (int(standby.on_volume("cat count", claim)) for claim in CLAIMS)
    assert log - data in (0, 1)
    assert standby.on_volume("cksum < table") == source.on_volume("cksum < table")
    cluster.kubectl("delete", "namespace", "standby", "--wait=false")


async def test_backup_reads_a_clone_of_a_volume_snapshot(source, cluster, monkeypatch):
    """The local provisioner stands for a CSI driver. It takes the snapshots while the Pod runs."""

    async def through_snapshots(*_):
        return Availability(snapshot_classes=dict.fromkeys(CLAIMS, "local"))

    monkeypatch.setattr(backup, "availability_of", through_snapshots)
    repository = Repository(Directory(Path(source.repository)), ENVIRONMENT["RESTIC_PASSWORD"])
    before = int(source.sh("cat /data/count"))
    async with ApiClient(load_kubeconfig(cluster.kubeconfig)) as client:
        await backup.back_up(
            client, backup.BackupRequest(namespace="source", repository=repository, consistency=None), print
        )
    assert saved_count(source, "data-db-0") >= before
    eventually(lambda: len(source.get("pvc,volumesnapshots")["items"]) == 2, "the clones and snapshots are deleted")


def test_schedule_is_instant_by_default_and_says_when_it_is_not(source, cluster):
    create_claim(source, "store", storageClassName="local")
    scheduled = Database(cluster, "source", "claim:store")
    scheduled.backup("schedule", "--cron=@every 1s", "--keep-last=1")
    assert scheduled.wait_for_reason("Instant")["consistency"] == "Instant"

    create_claim(source, "plain", storageClassName="local")
    status = scheduled.wait_for_reason("Unavailable")
    assert (status["consistency"], len(status["lastBackup"]["claims"])) == ("Live", 3)
    assert "claim plain has no instant copies" in json.dumps(status["conditions"])
    source.kubectl("delete", "backupschedule", "backup")
    assert "backing: btrfs" in source.error("create", "--consistency=instant")


def test_schedule_confirms_the_backup_of_an_idle_claim_until_it_changes(cluster, tmp_path):
    def confirmed(after):
        def is_confirmed(status):
            last = status.get("lastBackup", {})
            return last.get("sequence", 0) > after and last["time"] > status["backups"][-1]["time"]

        return idle.wait_for("backupschedule", "backup", is_confirmed)["lastBackup"]["sequence"]

    with minio(tmp_path) as endpoint, strict_bucket(endpoint, (), gateway_of(cluster)) as bucket:
        idle = Database(cluster, "idle", f"s3:{bucket.url}/{BUCKET}").install(IDLE)
        idle.backup("schedule", "--cron=@every 1s", "--keep-last=5", "--share-keys")
        assert idle.wait_for_reason("Checked")["consistency"] == "Instant"
        first = confirmed(0)
        bucket.answers.clear()
        idle.sh("echo second > /data/row")
        confirmed(first)
        idle.kubectl("delete", "backupschedule", "backup")
        idle.kubectl("wait", "--for=delete", "lease/hanse-backup", "--timeout=90s")
        # The Pod that was deleted last can still send requests.
        assert not [path for method, path, _ in list(bucket.answers) if method == "GET" and "/snapshots/" in path]


def test_repository_of_release_0_4_0_is_continued_and_restored_with_a_narrower_key(cluster, tmp_path):
    released = programs_of("76bce883", tmp_path) / "provision"
    with minio(tmp_path) as endpoint, strict_bucket(endpoint, (signed_headers,), gateway_of(cluster)) as bucket:
        shop = Database(cluster, "released", f"s3:{bucket.url}/protected").install(IDLE)
        shop.env |= protect_bucket(minio_client(tmp_path, endpoint), tmp_path, "protected")
        target = f"--kubeconfig={cluster.kubeconfig}", "--namespace=released", f"--repository={shop.repository}"
        done = run([str(released), "backup", "create", *target, "--json"], env=shop.env | {"PYTHONPATH": ""})
        assert done.code == 0, done.out + done.err
        old = json.loads(done.out.splitlines()[-1])["backup"]["name"]

        shop.env |= asyncio.run(issue(bucket_at(shop.repository, shop.env), "released")).variables
        assert shop.env["AWS_ACCESS_KEY_ID"].startswith("hanse-")
        shop.sh("echo second > /data/row")
        assert shop.backup("create")["backup"]["sequence"] == 2
        shop.backup("restore", f"--backup={old}", "--into=restored")

    assert Database(cluster, "restored", "").sh("cat /data/row") == "first\n"


def test_pods_share_a_claim_before_and_after_its_conversion(cluster, tmp_path):
    shared, both = Database(cluster, "shared", tmp_path).install(SHARED), ["db-0", "db-1"]

    def has_starts(count):
        eventually(lambda: sorted(shared.sh("cat /data/starts").split()) == sorted(both * count), "both Pods write")

    has_starts(1)
    done = cluster.provision("nodes", "move-volume", NAME, "shared/files", "--storage-class=instant")
    assert done.code == 0, done.out + done.err
    has_starts(2)

    shared.backup("create", "--consistency=instant")
    saved = shared.restic("dump", "--path=/claims/files/data", "latest", "/claims/files/data/starts")
    assert sorted(saved.split()) == sorted(both * 2)
    shared.kubectl("scale", "statefulset/db", "--replicas=1")
    shared.kubectl("wait", "pod/db-1", "--for=delete", "--timeout=60s")
    assert shared.sh("echo kept > /data/last; cat /data/row /data/last") == "first\nkept\n"
    cluster.kubectl("delete", "namespace", "shared", "--timeout=120s")


def test_files_are_restored_and_found_after_the_image_was_unmounted(source, cluster):
    source.kubectl("delete", "statefulset", "db", "--cascade=foreground")
    on_host(cluster, 1, "systemctl stop kubelet; umount -l /var/lib/hanse/volumes/.btrfs; systemctl start kubelet")
    copy = Database(cluster, "copy", source.repository)
    source.backup("restore", "--into", copy.namespace)
    assert copy.sh("cat /data/row") == "first\n"
    assert copy.on_volume("cksum < table") == source.on_volume("cksum < table")
