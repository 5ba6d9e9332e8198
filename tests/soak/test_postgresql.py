"""
PostgreSQL from a typical chart's manifests loses no acknowledged row under continuous writes, during a rolling update,
a power loss of its nodes, and the permanent loss of one node.
"""

import dataclasses
import itertools
import os
import pathlib
import subprocess
import threading
from collections.abc import Iterable, Iterator

import pytest

from tests.machines.conftest import NAME, Operator, operator as operator
from tests.soak.clusters import small_cluster
from tests.soak.postgresql import load_postgresql
from tests.waiting import eventually

pytestmark = [
    pytest.mark.timeout(3600),
    pytest.mark.skipif(os.geteuid() != 0, reason="machines need root"),
]
MANIFESTS = pathlib.Path(__file__).with_name("postgresql.yaml").read_text()
MACHINES = (1, 2, 3)
PODS = tuple(f"postgresql-{number}" for number in range(3))
LOCAL_CONNECTION = "host=/var/run/postgresql user=postgres"
PRIMARY = (
    f"host={','.join(f'{pod}.postgresql-hl' for pod in PODS)} user=postgres target_session_attrs=read-write"
    " connect_timeout=3"
)


@pytest.fixture(scope="module")
def cluster(operator: Operator) -> Iterator[Operator]:
    """One master and two workers, all of which run database Pods."""
    with small_cluster(operator, len(MACHINES)):
        load_postgresql(operator, NAME)
        yield operator


@dataclasses.dataclass(frozen=True)
class Database:
    cluster: Operator

    def query(self, pod: str, sql: str, where: str = PRIMARY) -> str | None:
        """Run `psql` in a Pod and return its output, or None if it failed."""
        argv = ["exec", pod, "--", "psql", where, "-v", "ON_ERROR_STOP=1", "-qtAc", sql]
        try:
            done = self.cluster.try_kubectl(*argv, timeout=30)
        except subprocess.TimeoutExpired:
            return None
        return done.out.strip() if done.code == 0 else None

    def wait_until_replicating(self) -> None:
        """Wait until all three Pods run and two of them replicate from the primary."""
        self.cluster.kubectl("rollout", "status", "statefulset/postgresql", "--timeout=600s", timeout=630)
        followers = (
            "select count(*) from pg_stat_replication where state = 'streaming' and application_name like 'post%'"
        )
        eventually(lambda: self.query(PODS[1], followers) == "2", "both others follow the primary", timeout=300)

    def promote(self, pods: Iterable[str]) -> None:
        """Promote the most up-to-date replica, which has all acknowledged writes."""
        received = "select pg_wal_lsn_diff(pg_last_wal_receive_lsn(), '0/0')"
        known = {pod: self.query(pod, received, LOCAL_CONNECTION) for pod in pods}
        assert None not in known.values(), known
        first = max(known, key=lambda pod: int(known[pod] or 0))
        assert self.query(first, "select pg_promote()", LOCAL_CONNECTION) == "t"


class Writer(threading.Thread):
    """Inserts rows through any available Pod and records the acknowledged ones."""

    def __init__(self, database: Database) -> None:
        super().__init__(daemon=True)
        self._database, self._over = database, threading.Event()
        self.acknowledged: set[int] = set()

    def run(self) -> None:
        for number, pod in zip(itertools.count(), itertools.cycle(PODS)):
            if self._over.is_set():
                return
            if self._database.query(pod, f"insert into entries values ({number})") is not None:
                self.acknowledged.add(number)

    def end(self) -> None:
        self._over.set()
        self.join()

    def check(self, when: str) -> None:
        """Assert that writes still succeed and that every acknowledged row exists."""
        before = len(self.acknowledged)
        eventually(lambda: len(self.acknowledged) >= before + 5, f"rows are acknowledged {when}", timeout=300)
        acknowledged = set(self.acknowledged)
        rows = eventually(lambda: self._database.query(PODS[1], "select id from entries"), "rows are read", timeout=120)
        missing = acknowledged - set(map(int, rows.split()))
        assert not missing, f"{len(missing)} of {len(acknowledged)} acknowledged rows are missing {when}"


@pytest.fixture
def database(cluster: Operator) -> Database:
    """Deploy the database with its primary on a worker, which can be lost without losing the only master."""
    cluster.kubectl("cordon", f"{NAME}-1")
    cluster.kubectl("apply", "-f", "-", stdin=MANIFESTS)
    cluster.kubectl("wait", "pod/postgresql-0", "--for=condition=PodScheduled", "--timeout=120s")
    cluster.kubectl("uncordon", f"{NAME}-1")
    postgresql = Database(cluster)
    postgresql.wait_until_replicating()
    assert postgresql.query(PODS[0], "create table entries (id bigint primary key)") is not None
    return postgresql


def test_no_acknowledged_row_is_ever_missing(cluster: Operator, database: Database) -> None:
    writer = Writer(database)
    writer.start()
    try:
        writer.check("at first")

        cluster.kubectl("rollout", "restart", "statefulset/postgresql")
        database.wait_until_replicating()
        writer.check("after a rollout")

        for command, number in itertools.product(("kill", "start"), MACHINES):
            done = cluster.provision("machines", command, NAME, f"{NAME}-{number}")
            assert done.code == 0, done.err
        eventually(lambda: cluster.try_kubectl("get", "nodes").code == 0, "the API answers", timeout=300)
        eventually(
            lambda: database.query(PODS[0], "select 1", LOCAL_CONNECTION), "the first member runs again", timeout=300
        )
        database.wait_until_replicating()
        writer.check("after all machines were without power")

        lost = cluster.get("pod", PODS[0])["spec"]["nodeName"]
        done = cluster.provision("machines", "kill", NAME, lost)
        assert done.code == 0, done.err
        database.promote(PODS[1:])
        writer.check("after the primary's node was lost")

        done = cluster.provision("nodes", "remove", NAME, lost, "--dead", "--delete-volumes", timeout=900)
        assert done.code == 0, done.err
        database.wait_until_replicating()
        assert cluster.get("pod", PODS[0])["spec"]["nodeName"] != lost
        writer.check("after its successor has copied them")
    finally:
        writer.end()
