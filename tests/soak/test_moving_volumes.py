"""
PostgreSQL changes its StorageClass and its node under load, and loses no acknowledged commit.

The tests share one database and run in order. $HANSE_DATABASE_GB is its size in the last one.
"""

import itertools
import json
import os
import re

import pytest

from provisioner.execution import failpoints
from tests.fakes.oci_images import layer_archive
from tests.machines.conftest import BIN, NAME, Operator, operator as operator, run
from tests.package_layers import layer_file
from tests.soak.clusters import small_cluster
from tests.soak.postgresql import IMAGE, LAYER, PROGRAMS, WITHOUT_INSTANT_COPIES, query
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1500)
NAMESPACE, CLAIM = "bank", "data-db-0"
GIGABYTES = float(os.environ.get("HANSE_DATABASE_GB", "0.2"))
FIRST_ROWS, ROW_BYTES = 10_000, 2048
STEPS = (
    *("recorded", "provided", "copied", "held", "stopped", "completed", "decided", f"switched {CLAIM}"),
    *("released", "started", "disposed"),
)
INSTANT = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: instant}
provisioner: local.hanse.io
volumeBindingMode: WaitForFirstConsumer
parameters: {backing: btrfs}
"""
TABLES = """
create table commits (account integer);
create table accounts (id integer primary key, balance integer default 0, filler text);
alter table accounts alter filler set storage plain;
"""
CLIENT = r"""
cd /tmp
cat > script <<END
\set id random(1, :rows)
with changed as (update accounts set balance = balance + 1 where id = :id returning id)
insert into commits select id from changed;
END
while :; do
  if [ -e pause ]; then touch paused; sleep 0.2; continue; fi
  pgbench --no-vacuum --rate=50 --time=3 --log --file=script --define=rows=$(cat rows) || sleep 0.2
done
"""
"""pgbench logs each acknowledged transaction with its time."""


class Bank:
    def __init__(self, cluster: Operator) -> None:
        self.cluster, self._rows, self._acknowledged, self._unacknowledged = cluster, 0, 0, 0

    def install(self) -> None:
        cluster, size = self.cluster, f"storage: {round(GIGABYTES * 1.2 + 3)}Gi"
        cluster.create_namespace(NAMESPACE)
        manifests = f"{INSTANT}---\n{WITHOUT_INSTANT_COPIES.replace('storage: 4Gi', size)}"
        cluster.kubectl("apply", "-n", NAMESPACE, "-f", "-", stdin=manifests)
        cluster.kubectl("rollout", "status", "statefulset/db", "-n", NAMESPACE, "--timeout=300s", timeout=330)
        query(cluster, NAMESPACE, TABLES)
        host = cluster.get("service", "db", "-n", NAMESPACE)["spec"]["clusterIP"]
        settings = {"HOST": host, "USER": "postgres", "PASSWORD": "not-a-secret", "CONNECT_TIMEOUT": "2"}
        environment = [{"name": f"PG{name}", "value": value} for name, value in settings.items()]
        command = ["sh", "-c", f"touch /tmp/pause; {CLIENT}"]
        container = {"name": "pgbench", "image": IMAGE, "command": command, "env": environment}
        spec = {"containers": [container], "nodeName": f"{NAME}-1"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pgbench"}, "spec": spec}
        cluster.kubectl("apply", "-n", NAMESPACE, "-f", "-", stdin=json.dumps(pod))
        cluster.kubectl("wait", "pod/pgbench", "-n", NAMESPACE, "--for=condition=Ready", "--timeout=100s")
        self.grow(FIRST_ROWS)

    def _in_client(self, script: str) -> str:
        return self.cluster.kubectl("exec", "pgbench", "-n", NAMESPACE, "--", "sh", "-c", f"cd /tmp; {script}")

    def _query(self, sql: str) -> str:
        return self.cluster.kubectl("exec", "db-0", "-n", NAMESPACE, "--", "psql", "-qtAc", sql, timeout=900).strip()

    def grow(self, rows: int) -> None:
        numbers = f"generate_series({self._rows + 1}, {rows}) id"
        self._query(f"insert into accounts select id, 0, repeat(md5(id::text), 61) from {numbers}")
        self._query("checkpoint")
        self._rows = max(rows, self._rows)
        self._in_client(f"echo {self._rows} > rows")

    def size(self) -> int:
        return int(self._query("select pg_database_size('postgres')"))

    def node(self) -> str:
        return self.cluster.get("pod", "db-0", "-n", NAMESPACE)["spec"]["nodeName"]

    def _commits(self) -> int:
        return int(self._query("select count(*) from commits"))

    def load(self) -> None:
        """Start the client if it is paused, and wait until it commits."""
        before = self._commits()
        self._in_client("rm -f pause paused")
        eventually(lambda: self._commits() > before + 100, "the client commits", timeout=120)

    def check(self, stops: int = 1) -> float:
        """Pause the client, and return the longest time between two commits since the last check."""
        self.load()
        log = self._in_client(
            "rm -f paused; touch pause; until [ -e paused ]; do sleep 0.2; done; cat *_log.*; rm *_log.*"
        )
        times = sorted(
            int(whole) + int(micro) / 1e6 for whole, micro in re.findall(r"(?m)^(?:\d+ ){4}(\d+) (\d+)", log)
        )
        self._acknowledged += len(times)
        surplus = self._commits() - self._acknowledged
        # The server may have stopped between a commit and its acknowledgment.
        assert 0 <= surplus - self._unacknowledged <= stops
        self._unacknowledged = surplus
        assert int(self._query("select sum(balance) from accounts")) == self._commits()
        assert [claim["metadata"]["name"] for claim in self.cluster.get("pvc", "-n", NAMESPACE)["items"]] == [CLAIM]
        eventually(lambda: len(self.cluster.get("pv")["items"]) == 1, "the old volume is deleted")
        assert not self.status()["unfinished"]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def status(self) -> dict:
        return json.loads(self.cluster.provision("status", NAME, "--json").out.splitlines()[-1])

    def provision(self, *arguments: str) -> str:
        done = self.cluster.provision(*arguments, timeout=1200)
        assert done.code == 0, done.err + done.out
        print(done.err, done.out)
        return done.err + done.out


@pytest.fixture(scope="module")
def bank(operator: Operator, tmp_path_factory: pytest.TempPathFactory):
    folder = tmp_path_factory.mktemp("inventory")
    layer = layer_file(operator.home / "cache", LAYER).read_bytes()
    (folder / "postgresql.tar").write_bytes(layer_archive(IMAGE, layer, path=f"{PROGRAMS}:/usr/bin:/bin"))
    with small_cluster(operator, 2):
        inventory = json.loads(operator.provision("inventory", NAME, "--json", "--show-secrets").out)
        inventory["image_archives"] = [str(folder / "postgresql.tar")]  # new nodes need the image too
        (folder / "inventory.yaml").write_text(json.dumps(inventory))
        done = operator.provision("cluster", NAME, f"--inventory={folder / 'inventory.yaml'}")
        assert done.code == 0, done.err + done.out
        installed = Bank(operator)
        installed.install()
        yield installed


@pytest.fixture
def report(capsys: pytest.CaptureFixture[str]):
    """Print a figure, also if the test passes."""

    def show(text: str) -> None:
        with capsys.disabled():
            print(f"\n{text}", flush=True)

    return show


def test_a_claim_is_converted_to_instant_copies(bank: Bank, report) -> None:
    node = bank.node()
    bank.load()

    bank.provision("nodes", "move-volume", NAME, f"{NAMESPACE}/{CLAIM}", "--storage-class=instant")

    report(f"With restic, the database was stopped for {bank.check():.1f} s.")
    [volume] = bank.cluster.get("pv")["items"]
    assert volume["spec"]["local"]["path"].endswith("/subvolume")
    assert bank.node() == node


def test_a_replacement_that_is_killed_at_each_step_ends_well(bank: Bank) -> None:
    command = "nodes", "replace", NAME, (old := bank.node())
    bank.load()

    for step in STEPS:
        environment = {**bank.cluster.env, failpoints.VARIABLE: f"volumes {step}=kill"}
        done = run([str(BIN / "provision"), *command], env=environment, timeout=600)
        assert done.code == -9, f"{step}: {done.err}{done.out}"
        if step == "stopped":
            assert any("the Pods stay stopped" in work["said"] for work in bank.status()["unfinished"])
            assert bank.cluster.try_kubectl("get", "pod", "db-0", "-n", NAMESPACE).code
    bank.provision(*command)

    bank.check()
    assert bank.node() != old


def test_a_worker_is_replaced_under_load(bank: Bank, report) -> None:
    bank.grow(int(GIGABYTES * 10**9 / ROW_BYTES))
    command, size = ("nodes", "replace", NAME, old := bank.node()), bank.size()
    assert size >= GIGABYTES * 10**9
    bank.load()
    plan = bank.provision(*command, "--dry-run")
    assert "a restart of the Pods, plus a few seconds" in plan

    output = bank.provision(*command, f"--plan={plan.split()[-1]}")

    load = os.getloadavg()[0]
    report("\n".join(line for line in output.splitlines() if re.search("copied|Pods of", line)))
    report(f"The database of {size / 10**9:.1f} GB was stopped for {bank.check():.1f} s, at a load of {load:.0f}.")
    assert bank.node() != old
    eventually(lambda: bank.status()["healthy"], "the cluster is healthy")
