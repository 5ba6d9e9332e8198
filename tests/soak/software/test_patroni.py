"""Patroni runs PostgreSQL on claims, with the Kubernetes API as its store. Failovers keep the committed rows."""

import pytest

from tests.machines.applications import SLOW, application
from tests.machines.conftest import NAME
from tests.soak.software.images import HERE, PATRONI
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)
MASTER, WORKER = f"{NAME}-1", f"{NAME}-2"


@pytest.fixture
def patroni(cluster):
    with application(cluster, "patroni") as installed:
        installed.apply((HERE / "patroni.yaml").read_text(), IMAGE=PATRONI.load(cluster), MASTER=MASTER)
        installed.wait_for_rollout("statefulset/database")
        yield installed


def query(patroni, service, sql):
    """Run SQL through a Service and return the output, or None if it failed."""
    connection = f"host={service} user=postgres connect_timeout=5"
    done = patroni.cluster.try_kubectl(
        "exec", f"-n{patroni.namespace}", "client", "--", "psql", connection, "-qtAc", sql
    )
    return done.out.strip() if done.code == 0 else None


def wait_until_served_by(patroni, service, pod):
    eventually(
        lambda: (
            query(patroni, service, "select inet_server_addr()") == patroni.get("pod", pod)["status"].get("podIP", "")
        ),
        f"the Service {service} leads to {pod}",
        timeout=SLOW,
    )


def wait_for_standby(patroni):
    """Wait until Patroni has recorded a synchronous standby, and return the primary and the standby."""

    def members():
        state = patroni.get("endpoints", "--field-selector=metadata.name=database-sync")["items"]
        annotations = state[0]["metadata"].get("annotations", {}) if state else {}
        standby = query(patroni, "database", "select application_name from pg_stat_replication where sync_state='sync'")
        return standby and standby == annotations.get("sync_standby") and (annotations["leader"], standby)

    primary, standby = eventually(members, "there is a synchronous standby", timeout=SLOW)
    wait_until_served_by(patroni, "database", primary)
    wait_until_served_by(patroni, "replicas", standby)
    return primary, standby


def insert(patroni, text):
    """A new primary accepts connections shortly before it accepts writes."""
    sql = f"insert into entries values ('{text}') on conflict do nothing"
    eventually(lambda: query(patroni, "database", sql) is not None, f"{text!r} is committed", timeout=SLOW)


def rows(patroni, service):
    return query(patroni, service, "select string_agg(name, ', ' order by name) from entries")


def test_failovers_keep_committed_rows_and_move_the_service(cluster, patroni):
    on_node = {pod["spec"]["nodeName"]: name for name, pod in patroni.pods("app=patroni").items()}
    claims = {claim["metadata"]["uid"] for claim in patroni.get("pvc")["items"]}
    wait_for_standby(patroni)
    assert query(patroni, "database", "create table entries (name text primary key)") is not None
    insert(patroni, "a")

    # Delete the primary's Pod at least once, and until the primary is on the machine that can be lost.
    primary, standby = wait_for_standby(patroni)
    for former, successor in [(primary, standby), (standby, primary)][: 1 if standby == on_node[WORKER] else 2]:
        patroni.kubectl("delete", "pod", former)
        wait_until_served_by(patroni, "database", successor)
        assert rows(patroni, "database") == "a"
        assert wait_for_standby(patroni) == (successor, former)
    for pod in on_node.values():
        assert patroni.log_lines(pod, "ApiException|ConnectionFailed|ObjectCache") == []

    insert(patroni, "b")
    done = cluster.provision("machines", "kill", NAME, WORKER)
    assert done.code == 0, done.err
    try:
        wait_until_served_by(patroni, "database", on_node[MASTER])
        assert rows(patroni, "database") == "a, b"
        insert(patroni, "c")
    finally:
        done = cluster.provision("machines", "start", NAME, WORKER)
        assert done.code == 0, done.err

    assert wait_for_standby(patroni) == (on_node[MASTER], on_node[WORKER])
    eventually(lambda: rows(patroni, "replicas") == "a, b, c", "the former primary has all rows", timeout=SLOW)
    assert {claim["metadata"]["uid"] for claim in patroni.get("pvc")["items"]} == claims
