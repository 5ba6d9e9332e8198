"""PostgreSQL with 200 MB of data moves between two clusters under `pgbench`, and loses no acknowledged commit."""

import itertools
import json
import re

import pytest

from federation.trial import Trial
from tests.machines.conftest import Operator, operator as operator, trial as trial
from tests.machines.federated import EAST, WEST, federate, member, servers
from tests.soak.postgresql import IMAGE, WITHOUT_INSTANT_COPIES, load_postgresql, query
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)
NAMESPACE = "bank"
SCALE = 14
"""pgbench's scale factor for 200 MB of tables and indexes. The write-ahead log adds to that."""
POLICY = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: db}
spec:
  resourceSelectors: [{apiVersion: apps/v1, kind: StatefulSet}]
  placement: {clusterAffinity: {clusterNames: [east]}}
---
"""
CLIENT = """
cd /tmp
until [ -e stop ]; do pgbench --no-vacuum --rate=50 --time=3 --log || sleep 0.2; done
touch stopped
sleep 9999
"""
"""pgbench logs each acknowledged transaction with its time. Each one adds a row to pgbench_history."""


def client_pod(trial: Trial) -> str:
    """Return a Pod that finds the database by its federated name."""
    port = trial.kubectl("get", "service", "db", "-n", NAMESPACE, "-o", "jsonpath={..nodePort}")
    host = f"db.{NAMESPACE}.{trial.name}.svc.{trial.zone}"
    settings = {"HOST": host, "PORT": port, "USER": "postgres", "PASSWORD": "not-a-secret", "CONNECT_TIMEOUT": "2"}
    environment = [{"name": f"PG{name}", "value": value} for name, value in settings.items()]
    container = {"name": "pgbench", "image": IMAGE, "command": ["sh", "-c", CLIENT], "env": environment}
    spec = {"containers": [container], "dnsPolicy": "None", "dnsConfig": {"nameservers": servers(trial)}}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pgbench"}, "spec": spec})


def test_no_acknowledged_commit_is_lost(operator: Operator, trial: Trial) -> None:
    east, west = member(trial, EAST), member(trial, WEST)
    load_postgresql(operator, trial.cluster(EAST), trial.cluster(WEST))
    trial.kubectl("create", "namespace", NAMESPACE)
    trial.kubectl("apply", "-n", NAMESPACE, "-f", "-", stdin=POLICY + WITHOUT_INSTANT_COPIES)
    trial.kubectl("rollout", "status", "statefulset/db", "-n", NAMESPACE, "--timeout=180s")
    in_server = ("exec", "db-0", "-n", NAMESPACE, "--")
    east.kubectl(*in_server, "pgbench", "--initialize", "--quiet", f"--scale={SCALE}", timeout=900)
    assert int(query(east, NAMESPACE, "select pg_database_size('postgres')")) > 2 * 10**8
    west.kubectl("apply", "-f", "-", stdin=client_pod(trial))

    def rows(cluster) -> int:
        return int(query(cluster, NAMESPACE, "select count(*) from pgbench_history"))

    eventually(lambda: rows(east) > 100, "pgbench commits", timeout=120)
    output = federate(trial, "migrate", "move", "sts/db", "-n", NAMESPACE, "--from=east", "--to=west", "--with-data")
    print(output)
    moved = rows(west)
    eventually(lambda: rows(west) > moved + 100, "pgbench commits in west", timeout=120)

    stop = "cd /tmp; touch stop; until [ -e stopped ]; do sleep 1; done; cat pgbench_log.*"
    log = west.kubectl("exec", "pgbench", "--", "sh", "-c", stop)
    times = sorted(int(whole) + int(micro) / 1e6 for whole, micro in re.findall(r"(?m)^(?:\d+ ){4}(\d+) (\d+)", log))
    downtime = max(later - earlier for earlier, later in itertools.pairwise(times))
    print(f"{len(times)} acknowledged commits, {rows(west)} stored, at most {downtime:.1f} s between two")
    # The server may have stopped between a commit and its acknowledgment.
    assert rows(west) - len(times) in (0, 1)
    balance = "select (select sum(abalance) from pgbench_accounts) - (select sum(delta) from pgbench_history)"
    assert query(west, NAMESPACE, balance) == "0"
    west.kubectl(*in_server, "pg_amcheck", "--install-missing", "postgres")
    assert "persistentvolumeclaim/data-db-0" in federate(trial, "retained", "list")
