"""A worker with a data disk is drained during a backup, reboots without the disk, gets it back, and then loses it."""

import json

import pytest

from tests.long_runs import long_run
from tests.machines.conftest import WEB, address_of, run
from tests.machines.separate_operators import new_operators
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(900)]

NAME = "disks"
MASTER, WORKER = f"{NAME}-1", f"{NAME}-2"
ROOT = "/var/lib/hanse/volumes"
BACKINGS = ("directory", "image", "btrfs")
CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {{name: {0}}}
provisioner: local.hanse.io
parameters: {{backing: {0}}}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
"""
CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {0}}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}, storageClassName: {1}}}
"""
MARK = "for volume in /claims/*; do echo %s >> $volume/log; done"
PRE_STOP = f"sleep 3; curl -sk -o /dev/null https://kubernetes.default && {MARK % 'preStop'}"
WATCH_STOP = f"""
mkdir /etc/systemd/system/kubelet.service.d
cat > /etc/systemd/system/kubelet.service.d/test.conf <<END
[Service]
ExecStopPost=-/bin/sh -c 'mountpoint {ROOT} > /srv/at-stop; systemctl is-active kube-proxy cluster-dns >> /srv/at-stop'
END
systemctl daemon-reload
"""


def application(name, node, claims):
    """Return a Deployment with its claims, which `claims` maps to their classes."""
    container = {
        "name": "main",
        "image": WEB,
        "command": ["sh", "-c", f"trap '{MARK % 'TERM'}; exit 0' TERM; while :; do sleep 100 & wait; done"],
        "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", PRE_STOP]}}},
        "volumeMounts": [{"name": claim, "mountPath": f"/claims/{claim}"} for claim in claims],
    }
    pod = {
        "containers": [container],
        "nodeSelector": {"kubernetes.io/hostname": node},
        "tolerations": [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}],
        "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
    }
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
    return "\n---\n".join([*(CLAIM.format(*claim) for claim in claims.items()), json.dumps(deployment)])


def on_host(owner, node, script):
    state, address = owner.kubeconfig.parent, address_of(owner.get("node", node))
    login = [f"-i{state}/ssh/id_ed25519", f"-oUserKnownHostsFile={state}/known_hosts", f"root@{address}"]
    done = run(["ssh", *login, "sh", "-es"], stdin=script)
    assert done.code == 0, done.err
    return done.out


def in_shop(owner, script):
    def running():
        pods = owner.get("-n", "shop", "pods", "-l", "app=db")["items"]
        alive = [pod for pod in pods if pod["status"]["phase"] == "Running"]
        return next((pod["metadata"]["name"] for pod in alive if "deletionTimestamp" not in pod["metadata"]), "")

    pod = eventually(running, "the application runs", timeout=240)
    return owner.kubectl("-n", "shop", "exec", pod, "--", "sh", "-ec", script)


def reported(owner, node):
    text = owner.get("node", node)["metadata"]["annotations"].get("local.hanse.io/problems")
    return {problem["reason"] for problem in json.loads(text)["problems"]} if text else set()


def wait_for(owner, node, reason, *, present=True):
    eventually(lambda: (reason in reported(owner, node)) == present, f"{reason} is {present} on {node}", timeout=180)


def result(done):
    return json.loads(done.out.splitlines()[-1])


def status(owner):
    return result(owner.try_provision("status", NAME, "--json"))


def problems(owner, reason):
    return [problem for problem in status(owner)["problems"] if problem["reason"] == reason]


def path_of(owner, claim):
    return f"{ROOT}/{owner.get('-n', 'shop', 'pvc', claim)['spec']['volumeName']}"


def last_backup(owner):
    return owner.get("-n", "shop", "backupschedule", "backup").get("status", {}).get("lastBackup")


@pytest.fixture(scope="module")
def owner(operator):
    with new_operators(operator, NAME, 1, {**ENVIRONMENT, "RESTIC_PASSWORD": "secret"}) as (person,):
        try:
            person.provision("cluster", NAME, "--nodes=2")
            fstab = f"/srv/disk {ROOT} none bind,nofail 0 0"
            on_host(person, WORKER, f"mkdir -p /srv/disk {ROOT}; echo '{fstab}' >> /etc/fstab; mount {ROOT}")
            person.kubectl("create", "-f", "-", stdin="---".join(map(CLASS.format, BACKINGS)))
            for namespace in ("shop", "other"):
                person.kubectl("create", "namespace", namespace)
            claims = {backing: backing for backing in BACKINGS}
            person.kubectl("-n", "shop", "create", "-f", "-", stdin=application("db", WORKER, claims))
            person.kubectl("-n", "other", "create", "-f", "-", stdin=application("a", MASTER, {"a": "directory"}))
            yield person
        finally:
            person.try_provision("destroy", NAME, "--purge")


@pytest.fixture(scope="module")
def repository(owner, tmp_path_factory):
    gateway = on_host(owner, MASTER, "ip -4 route show default").split()[2]
    with seaweedfs(tmp_path_factory.mktemp("s3"), gateway) as url:
        yield f"s3:{url}/{BUCKET}/apps"


def test_deleting_the_pod_grows_an_image(owner):
    in_shop(owner, MARK % "first")
    larger = '{"spec": {"resources": {"requests": {"storage": "48Mi"}}}}'
    owner.kubectl("-n", "shop", "patch", "pvc", "image", "-p", larger)

    def is_answered():
        claim = owner.get("-n", "shop", "pvc", "image")["status"]
        return "FileSystemResizePending" in str(claim) or claim["capacity"]["storage"] == "48Mi"

    eventually(is_answered, "the node has tried to grow the volume", timeout=60)
    owner.kubectl("-n", "shop", "delete", "pod", "-l", "app=db", "--wait=false")

    in_shop(owner, "dd if=/dev/zero of=/claims/image/large bs=1M count=24; rm /claims/image/large")


def test_drain_needs_no_flag_during_a_backup_which_is_then_repeated(owner, repository):
    slow = f"{path_of(owner, 'directory')}/slow"
    on_host(owner, WORKER, f"truncate -s 1T {slow}")
    owner.provision("backup", "schedule", NAME, "-n", "shop", f"--repository={repository}", "--cron=@yearly")
    is_reading = "ls -l /proc/[0-9]*/fd 2>/dev/null | grep -c 'data/slow$' || true"
    eventually(lambda: int(on_host(owner, WORKER, is_reading)), "restic reads the file", timeout=180)
    on_host(owner, WORKER, f"rm {slow}")

    assert "pod/hanse-backup-" in owner.kubectl("drain", WORKER, "--timeout=120s", timeout=150)

    assert sorted(eventually(lambda: last_backup(owner), "the backup is repeated", timeout=240)["claims"]) == sorted(
        BACKINGS
    )
    owner.kubectl("uncordon", WORKER)


def test_a_reboot_stops_the_pods_before_their_disk_and_network(owner):
    in_shop(owner, "for volume in /claims/*; do echo before the reboot > $volume/log; done")
    boot = owner.get("node", WORKER)["status"]["nodeInfo"]["bootID"]
    on_host(owner, WORKER, f"{WATCH_STOP}\nsed -i 's|^/srv/disk|LABEL=absent|; s|none bind,|ext4 |' /etc/fstab")
    on_host(owner, WORKER, "systemd-run --on-active=1 --timer-property=AccuracySec=1s systemctl poweroff")

    def is_off():
        return next(host for host in status(owner)["hosts"] if host["name"] == WORKER)["machine"] == "stopped"

    eventually(lambda: "shutting down" in str(owner.get("node", WORKER)["status"]), "the Node says so", timeout=90)
    eventually(is_off, "the worker is off", timeout=180)
    owner.provision("machines", "start", NAME, WORKER)
    eventually(lambda: owner.get("node", WORKER)["status"]["nodeInfo"]["bootID"] != boot, "it has booted", timeout=240)

    assert on_host(owner, WORKER, "cat /srv/at-stop").splitlines() == [f"{ROOT} is a mountpoint", "active", "active"]


def test_without_its_disk_the_node_creates_nothing_and_no_claim_is_lost(owner):
    wait_for(owner, WORKER, "VolumeDiskMissing")
    owner.kubectl("wait", "node", WORKER, "--for=condition=Ready", "--timeout=100s", timeout=120)
    owner.kubectl("-n", "other", "create", "-f", "-", stdin=application("b", WORKER, {"b": "btrfs"}))

    [disk] = eventually(lambda: problems(owner, "LocalStorageFailing"), "the status names the disk")
    assert (status(owner)["healthy"], problems(owner, "ClaimLost")) == (False, [])
    assert "whether a disk is not mounted" in disk["remedy"]
    refused = owner.try_provision("backup", "restore-lost", NAME, "--json")
    assert (refused.code, len(result(refused)["missing_claims"])) == (1, len(BACKINGS))
    assert "backup.hanse.io/lost" not in str(owner.get("-n", "shop", "pvc"))
    events = ("get", "events", "--field-selector=reason=VolumeDiskMissing", "-n", "shop")
    eventually(lambda: "persistentvolumeclaim/btrfs" in owner.kubectl(*events), "the claims have Events", timeout=60)
    eventually(lambda: "free storage" in owner.kubectl("get", "events", "-n", "other"), "no node fits", timeout=60)
    assert on_host(owner, WORKER, f"find {ROOT} -name 'pvc-*' ! -name '*.lock' -o -name '.btrfs*'") == ""


def test_the_pods_start_by_themselves_when_the_disk_returns(owner):
    on_host(owner, WORKER, f"mount --bind /srv/disk {ROOT}")

    assert in_shop(owner, "cat /claims/*/log") == "before the reboot\npreStop\nTERM\n" * len(BACKINGS)
    assert len(owner.get("-n", "shop", "pods", "-l", "app=db")["items"]) == 1, "the terminated Pod is gone"
    owner.kubectl("-n", "other", "wait", "deployment/b", "--for=condition=Available", "--timeout=100s", timeout=120)
    eventually(lambda: status(owner)["healthy"], "the cluster is healthy")
    owner.kubectl("-n", "other", "delete", "deployment/b", "pvc/b")


def test_the_status_names_a_volume_that_a_mount_hides(owner):
    on_host(owner, MASTER, f"mkdir /srv/new; mount --bind /srv/new {ROOT}")
    wait_for(owner, MASTER, "VolumeHidden")

    [hidden] = eventually(lambda: problems(owner, "LocalClaimFailing"), "the status names the claim")
    assert (hidden["cause"], hidden["about"]["name"], problems(owner, "ClaimLost")) == ("VolumeHidden", "a", [])
    on_host(owner, MASTER, f"umount {ROOT}")
    wait_for(owner, MASTER, "VolumeHidden", present=False)


def test_the_claims_of_a_replaced_disk_are_restored_once_the_operator_confirms_it(owner):
    on_host(owner, WORKER, f"mkdir /srv/empty; umount -l {ROOT}; mount --bind /srv/empty {ROOT}")
    wait_for(owner, WORKER, "VolumeDiskMissing")

    assert owner.provision("backup", "restore-lost", NAME, f"--lost-disk={WORKER}").count("Restored claim") == 3

    assert in_shop(owner, "head -qn1 /claims/*/log") == "first\n" * len(BACKINGS)
    eventually(lambda: status(owner)["healthy"], "the cluster is healthy")
