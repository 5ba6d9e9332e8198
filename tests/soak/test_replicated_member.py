"""
A protected PostgreSQL on the class `replicated` stays in its site when a node dies, and leaves it when the site does.

The site `east` has three nodes, and its standby has one. The tests run in order.
"""

import json
import os

import pytest

from cluster.api.storage.replicas import Reason, survival_of
from cluster.clock import utc_now
from cluster.machinery.timestamps import format_time, parse_time
from tests.bench.recovery import database
from tests.bench.recovery.sites import EAST, NAME, WEST, note, running_sites
from tests.machines.conftest import BIN, run
from tests.machines.windows import Maintained
from tests.s3_server import ENVIRONMENT
from tests.soak.replicated_database import Cluster, Database, wait_for
from tests.soak.states import data_in

pytestmark = pytest.mark.timeout(1800)
NAMESPACE = "shop"


@pytest.fixture(scope="module")
def sites():
    with running_sites(east_nodes=3) as sites:
        yield sites


@pytest.fixture(scope="module")
def db(sites):
    os.environ.update(ENVIRONMENT)
    db = Database(Cluster(Maintained(sites.operator, EAST)), NAMESPACE).create(0.02)
    sites.federate("protect", NAMESPACE, f"--bucket={sites.repository}", f"--federation={NAME}", "--yes")
    return db


@pytest.fixture(autouse=True)
def described(sites, request):
    failed = request.session.testsfailed
    yield
    if request.session.testsfailed > failed:
        note(json.dumps(data_in(sites.federation, NAMESPACE)))
        sites.describe()


def summary(sites):
    done = run([str(BIN / "federate"), "status", NAME, "--json"], env=sites.operator.env)
    return json.loads(done.out.splitlines()[-1])["data"][0]


def wait_protected(sites, cluster):
    """Return the application's summary, once the standby has the writes until now."""
    now = format_time(utc_now())
    wait_for(lambda: sites.copy_time(NAMESPACE) > now, "the standby has a new copy")
    wait_for(lambda: summary(sites)["state"] == "Protected", "the application is Protected")
    found = summary(sites)
    assert found["cluster"] == cluster
    return found


def operations(sites):
    return [each["spec"] for each in sites.federation.get("dataoperations", "-A")["items"]]


def back_up_every(sites, interval):
    change = json.dumps({"spec": {"schedule": f"@every {interval}"}})
    sites.federation.kubectl("-n", NAMESPACE, "patch", "protectedapplication", NAMESPACE, "--type=merge", "-p", change)


def wait_for_backup(sites):
    now = format_time(utc_now())
    wait_for(lambda: data_in(sites.federation, NAMESPACE)["backup"]["time"] > now, "a new backup exists")


def test_drains_between_frequent_backups_lose_nothing_and_move_nothing(sites, db):
    before = wait_protected(sites, EAST)
    back_up_every(sites, "10s")
    wait_for_backup(sites)
    for _ in range(3):
        record = db.wait_replicated()
        with db.writing() as commits:
            wait_for(lambda: len(db.kubectl("get", "pods", "-oname").split()) > 1, "a backup is running")
            db.kubectl("drain", record.node, "--ignore-daemonsets", "--delete-emptydir-data", "--force")
        note(f"the client waited {database.longest_gap(commits, 0):.1f} s at most")
        db.kubectl("uncordon", record.node)
        assert (db.pod_node, db.missing(commits)) == (record.replica, [])
        wait_for_backup(sites)
    back_up_every(sites, "1h")
    assert (wait_protected(sites, EAST)["origin"], operations(sites)) == (before["origin"], [])


def test_the_application_stays_in_its_site_when_its_node_dies(sites, db):
    before, record = wait_protected(sites, EAST), db.wait_replicated()
    with db.writing() as commits:
        db.cluster.power("kill", record.node)
        wait_for(lambda: db.pod_node == record.replica, "the Pod is beside the replica")
    note(f"the client waited {database.longest_gap(commits, 0):.1f} s at most")
    complete_until = db.complete_until
    assert [commit for commit in db.missing(commits) if commit.time < complete_until] == []
    assert wait_protected(sites, EAST)["origin"] == before["origin"]

    db.cluster.power("start", record.node)
    db.wait_replicated()
    wait_for(lambda: summary(sites).get("unmergedWrites"), "the status names the claim with the missing writes")
    note(json.dumps(wait_protected(sites, EAST)))
    assert (operations(sites), sites.west.get("pods", "-n", NAMESPACE, "-lapp=db")["items"]) == ([], [])


def test_it_leaves_a_lost_site_and_gets_a_replica_again_when_it_returns(sites, db):
    standby = Database(Cluster(Maintained(sites.operator, WEST)), NAMESPACE, rows=db.rows)
    with db.writing() as commits:
        complete_until = parse_time(wait_protected(sites, EAST)["standby"]["time"]).timestamp()
    for number in (1, 2, 3):
        sites.power("kill", sites.east, number)
    wait_for(lambda: standby.pod_node, "the standby runs the database")
    assert [commit for commit in standby.missing(commits) if commit.time < complete_until] == []
    wait_for(
        lambda: (found := survival_of(standby.claim)) and found.reason == Reason.NO_OTHER_NODE, "it has no replica"
    )

    for number in (1, 2, 3):
        sites.power("start", sites.east, number)
    with standby.writing(standby.pod_node) as commits:
        wait_protected(sites, WEST)
    sites.federate("data", "restore", NAMESPACE, "-n", NAMESPACE, f"--cluster={EAST}", f"--federation={NAME}", "--yes")
    record = db.wait_replicated()
    wait_protected(sites, EAST)
    db.kubectl("drain", record.node, "--ignore-daemonsets", "--delete-emptydir-data", "--force")
    wait_for(lambda: db.pod_node == record.replica, "the Pod is beside the replica")
    assert db.missing(commits) == []
