"""A cluster with one host and two applications is lost. The one with a BackupSchedule gets its data back."""

import json

import pytest

from provisioner.journal import Journal
from provisioner.machines import local_network
from provisioner.machines.subnets import choose_subnet
from tests.long_runs import long_run
from tests.machines.conftest import WEB, address_of, run
from tests.machines.separate_operators import new_operators
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(900)]

NAME, BRIDGE = "cargo", "hanse-s3-cargo"
DATABASE = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: "%s"
        command: [sh, -c, "ls /data > /tmp/at-start; exec sleep infinity"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}, storageClassName: %s}
"""
HOST_PATH = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: files}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 64Mi}, storageClassName: manual, hostPath: {path: /srv/files}}
"""
CLASSES = {"shop": "local", "files": "manual", "scratch": "local"}
SCHEDULED = ("shop", "files")


@pytest.fixture(scope="module")
def repository(operator, tmp_path_factory):
    """The server has its own bridge, because the cluster's is deleted with it."""
    data = tmp_path_factory.mktemp("s3")
    network = local_network.LocalNetwork(BRIDGE, "hanse_s3_cargo", choose_subnet(("10.96.0.0/16", "10.244.0.0/16")))
    try:
        network.ensure(Journal(data / "journal"))
        with seaweedfs(data, network.gateway) as url:
            yield f"s3:{url}/{BUCKET}/apps"
    finally:
        local_network.remove_table("hanse_s3_cargo")
        local_network.remove_link(BRIDGE)


@pytest.fixture(scope="module")
def owner(operator, repository):
    with new_operators(operator, NAME, 1, {**ENVIRONMENT, "RESTIC_PASSWORD": "secret"}) as (person,):
        try:
            person.provision("cluster", NAME, "--nodes=1")
            yield person
        finally:
            person.try_provision("destroy", NAME, "--purge")


def in_database(person, namespace, script):
    command = ("-n", namespace, "exec", "db-0", "--", "sh", "-ec")
    eventually(lambda: person.try_kubectl(*command, "test -e /tmp/at-start").code == 0, "db-0 runs", timeout=180)
    return person.kubectl(*command, script)


def back_up(person, namespace):
    """Make the schedule take a backup now, and return its name."""

    def last():
        return person.get("-n", namespace, "backupschedule", "backup").get("status", {}).get("lastBackup", {})

    before, patch = last(), ("-n", namespace, "patch", "backupschedule", "backup", "--type=merge", "-p")
    person.kubectl(*patch, '{"spec": {"suspend": true}}')
    person.kubectl(*patch, '{"status": {"lastScheduleTime": null}}', "--subresource=status")
    person.kubectl(*patch, '{"spec": {"suspend": false}}')
    return eventually(lambda: (now := last()) != before and now.get("name"), "there is a new backup", timeout=180)


def result(done):
    print(done.out, done.err)
    return json.loads(done.out.splitlines()[-1])


def test_rebuild_restores_the_claims_that_have_backups_and_names_the_others(owner, repository):
    owner.kubectl("create", "-f", "-", stdin=HOST_PATH)
    for namespace, storage_class in CLASSES.items():
        owner.kubectl("create", "namespace", namespace)
        owner.kubectl("-n", namespace, "create", "-f", "-", stdin=DATABASE % (WEB, storage_class))
    for namespace in CLASSES:
        in_database(owner, namespace, "echo first > /data/row")
    for namespace in SCHEDULED:
        options = f"--repository={repository}", "--cron=@yearly", "--keep-last=1", "--share-keys"
        owner.provision("backup", "schedule", NAME, "-n", namespace, *options)
    for namespace in SCHEDULED:
        owner.kubectl("-n", namespace, "wait", "backupschedule/backup", "--for=condition=Ready", "--timeout=180s")
    owner.provision("etcd", "snapshot", NAME)
    in_database(owner, "shop", "echo after the snapshot >> /data/row")
    newest = back_up(owner, "shop")
    owner.provision("machines", "kill", NAME, f"{NAME}-1")

    rebuilt = result(owner.try_provision("etcd", "restore", NAME, "--on-new-hosts", "--json"))

    assert rebuilt["lost_claims"] == {"scratch/data-db-0": "no BackupSchedule includes it"}
    assert rebuilt["restored_claims"]["shop/data-db-0"]["name"] == newest
    assert in_database(owner, "shop", "cat /tmp/at-start /data/row") == "row\nfirst\nafter the snapshot\n"
    assert in_database(owner, "files", "cat /tmp/at-start /data/row") == "row\nfirst\n"
    assert back_up(owner, "shop") != newest


def test_status_reports_a_claim_without_a_backup_until_it_is_deleted(owner):
    status = result(owner.try_provision("status", NAME, "--json"))
    assert not status["healthy"]
    assert [each["about"]["namespace"] for each in status["problems"] if each["reason"] == "ClaimLost"] == ["scratch"]
    assert owner.try_provision("backup", "restore-lost", NAME).code == 1

    owner.kubectl("delete", "namespace", "scratch")

    eventually(lambda: result(owner.try_provision("status", NAME, "--json"))["healthy"], "the cluster is healthy")


def test_a_directory_that_is_lost_later_is_reported_and_restored(owner):
    volume = owner.get("pv", owner.get("-n", "shop", "pvc", "data-db-0")["spec"]["volumeName"])
    state, address = owner.kubeconfig.parent, address_of(owner.get("node", f"{NAME}-1"))
    login = [f"-i{state}/ssh/id_ed25519", f"-oUserKnownHostsFile={state}/known_hosts", f"root@{address}"]
    assert run(["ssh", *login, "rm", "-r", volume["spec"]["local"]["path"]]).code == 0
    advice = result(owner.try_provision("status", NAME, "--json"))["advice"]
    assert f"provision backup restore-lost {NAME}" in [entry["command"] for entry in advice]

    assert "Restored claim shop/data-db-0" in owner.provision("backup", "restore-lost", NAME)

    assert in_database(owner, "shop", "cat /data/row") == "first\nafter the snapshot\n"
    assert "No claim is lost." in owner.provision("backup", "restore-lost", NAME)


def test_the_claim_of_a_dead_worker_is_restored_on_another_node(owner, repository):
    worker, claims = f"{NAME}-2", ("-n", "site", "pvc")
    owner.provision("nodes", "add", NAME)
    owner.kubectl("create", "namespace", "site")
    owner.kubectl("-n", "site", "create", "-f", "-", stdin=DATABASE % (WEB, "local"))
    in_database(owner, "site", "echo on the worker > /data/row")
    owner.provision(
        "backup", "schedule", NAME, "-n", "site", f"--repository={repository}", "--cron=@yearly", "--share-keys"
    )
    owner.kubectl("-n", "site", "wait", "backupschedule/backup", "--for=condition=Ready", "--timeout=180s")
    assert "still up" in owner.try_provision("backup", "restore-lost", NAME, f"--dead={worker}").err
    owner.provision("machines", "kill", NAME, worker)
    owner.kubectl("taint", "node", f"{NAME}-1", "node-role.kubernetes.io/control-plane-")
    assert "No claim is lost." in owner.provision("backup", "restore-lost", NAME), "the host may come back"

    assert "Restored claim site/data-db-0" in owner.provision("backup", "restore-lost", NAME, f"--dead={worker}")
    assert "site/data-db-0-before-" in owner.try_provision("nodes", "remove", NAME, worker, "--dead").err
    owner.provision("nodes", "remove", NAME, worker, "--dead", "--delete-volumes")

    assert in_database(owner, "site", "cat /data/row") == "on the worker\n"
    eventually(lambda: len(owner.get(*claims)["items"]) == 1, "only the restored claim is left", timeout=60)
