"""PostgreSQL on the class `replicated` continues when its node answers but cannot write, or is switched off early."""

import re
import shlex
import time

import pytest

from cluster.api.storage.replicas import MISSING_WRITES, WAIVE, survival_of
from cluster.machinery.objects import annotations_of
from cluster.settings import LOCAL_VOLUMES_DIR
from tests.machines.conftest import operator  # noqa: F401
from tests.machines.packet_filters import NFT
from tests.soak.replicated_database import Database, five_hosts, report_gap, require_only_stated_loss, wait_for

pytestmark = pytest.mark.timeout(3600)


@pytest.fixture(scope="module")
def cluster(operator):  # noqa: F811
    with five_hosts(operator) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def db(cluster):
    """It runs on the workers, because a master keeps its lease through its own API server."""
    return Database(cluster, "losses").create(0.02)


def test_a_node_can_be_switched_off_as_soon_as_its_drain_returns(db, cluster):
    before = db.wait_replicated()
    with db.writing() as commits:
        db.kubectl("exec", "db-0", "--", "psql", "-c", "CREATE TABLE late AS SELECT generate_series(1, 2000000)")
        db.kubectl("drain", before.node, "--ignore-daemonsets", "--delete-emptydir-data", "--pod-selector=app=db")
        assert db.record.node == before.replica
        cluster.power("kill", before.node)
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    report_gap(commits)
    assert (db.missing(commits), annotations_of(db.claim).get(MISSING_WRITES)) == ([], None)
    cluster.power("start", before.node)
    db.kubectl("uncordon", before.node)


def test_a_node_that_answers_without_a_lease_hands_over_its_last_writes(db, cluster):
    before = db.wait_replicated()
    rule = "type filter hook output priority 0; tcp dport { 6443, 10250 } oifname != lo drop"
    with db.writing() as commits:
        script = f"table inet cut {{\nchain out {{ {rule}; }}\n}}"
        cluster.site.on_hosts(f"echo '{script}' | ({NFT} -f -)", only=before.node)
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    report_gap(commits)
    cluster.site.on_hosts(f"{NFT} delete table inet cut", only=before.node)
    assert db.missing(commits) == []


def test_a_read_only_disk_is_a_loss(db, cluster):
    before = db.wait_replicated()
    # Btrfs refuses `remount,ro` while files are open for writing, so this is done after a crash of the server.
    kill = "kill -9 $(cat $(find /sys/fs/cgroup -path '*pod%s*' -name cgroup.procs))"
    uid = cluster.get("pod", "db-0", "-n", db.namespace)["metadata"]["uid"].replace("-", "?")
    remount = f"{kill % uid}; mount -o remount,ro {LOCAL_VOLUMES_DIR}/.btrfs"
    with db.writing() as commits:
        cluster.site.on_hosts(f"for _ in $(seq 100); do {remount} && exit; sleep 0.1; done; exit 1", only=before.node)
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    report_gap(commits)
    require_only_stated_loss(db, commits)
    wait_for(lambda: db.record.replica not in ("", before.node), "another node has the replica")
    for verb in ("kill", "start"):
        cluster.power(verb, before.node)


def test_a_restored_record_names_the_replica_and_the_node_with_the_files_is_lost(db, cluster):
    before, site = db.wait_replicated(), cluster.site
    site.provision("etcd", "snapshot", site.name)
    db.kubectl("drain", before.node, "--ignore-daemonsets", "--delete-emptydir-data", "--pod-selector=app=db")
    wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    db.kubectl("uncordon", before.node)
    with db.writing() as commits:
        pass
    assert db.wait_replicated().replica == before.node
    db.kubectl("cordon", before.node)  # so that its replica is not promoted before the restore
    cluster.power("kill", before.replica)

    site.provision("etcd", "restore", site.name, f"--without={before.replica}", "--yes")

    advice = wait_for(
        lambda: re.search("only a copy .* `kubectl (.+)`", survival_of(db.claim).message), "it has advice"
    )
    site.kubectl(*shlex.split(advice[1]))
    assert require_only_stated_loss(db, commits) == []
    assert (db.pod_node, annotations_of(db.claim).get(WAIVE)) == (before.node, None)
    cluster.power("start", before.replica)


def test_an_outage_of_all_hosts_is_not_lost_data(db, cluster):
    before = db.wait_replicated()
    for node in cluster.site.addresses:
        cluster.power("kill", node)
    time.sleep(90)
    for node in cluster.site.addresses.keys() - {before.node}:
        cluster.power("start", node)
    wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
