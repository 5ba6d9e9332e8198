"""PostgreSQL on the class `replicated` serves a writing client through the faults and the upkeep of five hosts."""

import contextlib
import json
import time

import pytest

from cluster.api.storage import replicas
from cluster.data.applications.contents import is_retained
from cluster.data.replicas.facts import LEASE_WAIT
from cluster.machinery.objects import name_of
from cluster.settings import LOCAL_VOLUMES_DIR
from tests.bench.recovery import database
from tests.machines.conftest import operator  # noqa: F401
from tests.soak.replicated_database import CLAIM, Database, five_hosts, report_gap, require_only_stated_loss, wait_for

pytestmark = pytest.mark.timeout(3600)
BEYOND_LEASE = LEASE_WAIT + 10


@pytest.fixture(scope="module")
def cluster(operator):  # noqa: F811
    with five_hosts(operator) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def db(cluster):
    return Database(cluster, "shop", runs_on_masters=True).create(0.02)


def retained_claims(db):
    return [name_of(claim) for claim in db.cluster.get("pvc", "-n", db.namespace)["items"] if is_retained(claim)]


def rows_of(db, claim):
    """Start a second server on a retained claim, as the manual does, and return its rows."""
    template = db.cluster.get("statefulset", "db", "-n", db.namespace)["spec"]["template"]["spec"]
    template["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": claim}})
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "former"}, "spec": template}
    db.kubectl("apply", "-f-", stdin=json.dumps(pod))
    db.kubectl("wait", "--for=condition=Ready", "pod/former", "--timeout=280s")
    rows = db.kubectl("exec", "former", "--", "psql", "-qtAc", "SELECT number FROM commits").split()
    db.kubectl("delete", "pod", "former")
    return set(map(int, rows))


def test_a_drain_switches_without_loss(db):
    before, uid = db.wait_replicated(), db.claim["metadata"]["uid"]
    with db.writing() as commits:
        db.kubectl("drain", before.node, "--ignore-daemonsets", "--delete-emptydir-data")
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    db.kubectl("uncordon", before.node)
    report_gap(commits)
    after = db.wait_replicated()
    assert (after.node, after.replica) == (before.replica, before.node)
    assert (db.missing(commits), retained_claims(db), db.claim["metadata"]["uid"]) == ([], [], uid)


@pytest.mark.parametrize("has_leader", [False, True], ids=["any", "leader"])
def test_a_dead_nodes_database_restarts_and_its_last_writes_are_kept(db, cluster, has_leader):
    if has_leader:
        db.move_to(cluster.leader())
    before = db.wait_replicated()
    with db.writing() as commits:
        cluster.power("kill", before.node)
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    report_gap(commits)
    missing = require_only_stated_loss(db, commits)
    cluster.power("start", before.node)
    db.wait_replicated()
    [kept] = retained_claims(db)
    assert {commit.number for commit in missing} <= rows_of(db, kept)
    db.kubectl("delete", "pvc", kept)


def test_a_node_that_is_cut_off_stops_before_the_replica_starts(db, cluster):
    before, site = db.wait_replicated(), cluster.site
    others = ", ".join(address for node, address in site.addresses.items() if node != before.node)
    rules = f"type filter hook prerouting priority -400; ip saddr {{ {others} }} drop"
    outgoing = f"type filter hook postrouting priority 400; ip daddr {{ {others} }} drop"
    isolated = db.endpoint(before.node)
    with db.writing(before.node, before.replica) as commits:
        script = f"table inet cut {{\nchain in {{ {rules}; }}\nchain out {{ {outgoing}; }}\n}}"
        site.on_hosts(f"PATH=$PATH:/opt/hanse/current/bin; echo '{script}' | nft -f -", only=before.node)
        cut = time.time()
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    old, new = (
        [each.time for each in commits if each.time > cut + 1 and (each.endpoint == isolated) == is_old]
        for is_old in (True, False)
    )
    assert max(old) < min(new)
    missing = require_only_stated_loss(db, commits)
    site.on_hosts("PATH=$PATH:/opt/hanse/current/bin; nft delete table inet cut", only=before.node)
    db.wait_replicated()
    [kept] = retained_claims(db)
    assert {commit.number for commit in missing} <= rows_of(db, kept)
    db.kubectl("delete", "pvc", kept)


def keeps_writing(db, begin, end):
    """The fault lasts longer than a lease. A paused or restarted server would lose the client's connection."""
    before = db.wait_replicated()
    connection = database.Connection(db.endpoint(before.node), database_seconds := 10)
    with contextlib.closing(connection):
        begin(before)
        try:
            for _ in range(BEYOND_LEASE + database_seconds):
                connection.query("INSERT INTO commits VALUES (0)")
                time.sleep(1)
        finally:
            end(before)
    assert db.wait_replicated().node == before.node
    assert retained_claims(db) == []


def test_an_outage_of_the_api_pauses_nothing(db, cluster):
    def run(verb):
        return lambda _: cluster.site.on_hosts(
            f"! systemctl cat kube-apiserver || systemctl {verb} --no-block kube-apiserver"
        )

    keeps_writing(db, run("stop"), run("start"))


def test_a_stopped_kubelet_loses_no_write(db, cluster):
    def run(verb):
        return lambda record: cluster.site.on_hosts(f"systemctl {verb} kubelet", only=record.node)

    keeps_writing(db, run("stop"), run("start"))


def test_the_death_of_the_replica_with_the_leader_pauses_nothing(db, cluster):
    db.move_to(leader := cluster.leader())
    record = db.wait_replicated()
    db.move_to(record.replica)
    assert db.wait_replicated().replica == leader
    keeps_writing(db, lambda _: cluster.power("kill", leader), lambda _: cluster.power("start", leader))


def test_a_reboot_hands_the_volume_over(db, cluster):
    before = db.wait_replicated()
    with db.writing() as commits:
        cluster.site.on_hosts("systemd-run --on-active=1 systemctl reboot", only=before.node)
        wait_for(lambda: db.pod_node == before.replica, "the Pod is beside the replica")
    report_gap(commits)
    db.wait_replicated()
    assert (db.missing(commits), retained_claims(db)) == ([], [])


def test_a_lost_replica_is_rebuilt_on_another_node(db, cluster):
    before = db.wait_replicated()
    cluster.power("kill", before.replica)
    wait_for(lambda: db.record.replica not in ("", before.replica), "another node has the replica")
    cluster.power("start", before.replica)
    volume = db.claim["spec"]["volumeName"]
    assert before.replica not in db.wait_replicated().others
    assert volume not in cluster.site.on_hosts(f"ls {LOCAL_VOLUMES_DIR}", only=before.replica)[0]


def test_a_claim_is_converted_and_leaves_nothing_when_it_is_deleted(cluster):
    db = Database(cluster, "converted").create(0.005, "local")
    arguments = cluster.site.name, f"{db.namespace}/{CLAIM}", "--storage-class=replicated", "--yes"
    with db.writing(*sorted(cluster.site.addresses)[:1]) as commits:
        cluster.site.provision("nodes", "move-volume", *arguments)
    db.wait_replicated()
    assert db.missing(commits) == []
    volume = db.claim["spec"]["volumeName"]
    cluster.site.kubectl("delete", "namespace", db.namespace)
    cluster.site.provision("backup", "delete", cluster.site.name, "-n", db.namespace, "--deletion=last", "--yes")

    def is_gone():
        stored = cluster.get("configmap", replicas.NAME, "-n", replicas.NAMESPACE)
        return volume not in "".join([*replicas.records_in(stored), *cluster.site.on_hosts(f"ls {LOCAL_VOLUMES_DIR}")])

    wait_for(is_gone, "no node has the volume")
    wait_for(lambda: cluster.site.status()["healthy"], "the cluster is healthy")
