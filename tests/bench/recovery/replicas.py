"""
Benchmark the class `replicated` against `instant`: commit latency, CPU and traffic, and the waits of a client.

One claim belongs to PostgreSQL under a client. Each of the others gets ten small writes a second.
HANSE_CLAIMS has the numbers of claims, by default "1 20".
"""

import contextlib
import os
import random
import statistics
import time
from pathlib import Path

from cluster.api.storage.replicas import Reason, survival_of
from inventory.sources.nspawn import INTERFACE
from tests.bench.figures import Figures, machine_cpu_seconds
from tests.bench.local_cluster import HOME
from tests.bench.recovery import database
from tests.bench.recovery.applications import writer_manifest
from tests.machines.conftest import BIN, Operator
from tests.soak.replicated_database import Cluster, Database, five_hosts, wait_for

CLASSES = ("instant", "replicated")
PERIODS, PERIOD_SECONDS, SETTLE_SECONDS = 3, 15, 5
_GIGABYTES = 0.1


def measure(figures: Figures) -> None:
    (home := Path(os.environ.get("HANSE_TEST_HOME", HOME))).mkdir(parents=True, exist_ok=True)
    with five_hosts(Operator(home, str(BIN / "kubectl"))) as cluster:
        measure_on(figures, cluster)


def measure_on(figures: Figures, cluster: Cluster) -> None:
    counts, results = sorted(map(int, os.environ.get("HANSE_CLAIMS", "1 20").split())), {}
    for name in CLASSES:
        db = Database(cluster, name).create(_GIGABYTES, name)
        for count in counts:
            _scale_writers(db, name, count - 1)
            periods = [_period(db) for _ in range(PERIODS)]
            results[name, count] = {what: statistics.median(each[what] for each in periods) for what in periods[0]}
            for (what, unit), value in results[name, count].items():
                figures.add(f"{name}, {count}: {what}", value, unit)
        _scale_writers(db, name, 0)
        if name == "replicated":
            db.kubectl("delete", "pvc", "-lapp=app")
            _measure_waits(figures, db)
        cluster.site.kubectl("delete", "namespace", name)
    for count in counts:
        plain, replicated = (results[name, count] for name in CLASSES)
        for what, unit in plain:
            figures.add(f"{count}: {what}, replicated / instant", replicated[what, unit] / plain[what, unit], "")


def _scale_writers(db: Database, storage_class: str, count: int) -> None:
    db.kubectl("apply", "-f-", stdin=writer_manifest(db.namespace, storage_class, count))
    db.kubectl("rollout", "status", "statefulset/app", "--timeout=280s")
    for number in range(count):
        db.kubectl("exec", f"app-{number}", "--", "touch", "/tmp/write")

    def are_replicated() -> bool:
        conditions = map(survival_of, db.cluster.get("pvc", "-n", db.namespace)["items"])
        return all(each and each.reason in (Reason.REPLICATED, Reason.WAITS_FOR_PEERS) for each in conditions)

    if storage_class == "replicated":
        wait_for(are_replicated, "all claims have a replica")
    time.sleep(SETTLE_SECONDS)


def _period(db: Database) -> dict[tuple[str, str], float]:
    """Commit at a steady rate. The traffic is all that the hosts send, including that of etcd and of the client."""
    latencies = []
    with contextlib.closing(database.Connection(db.endpoint(db.pod_node), 30)) as connection:
        sent = _sent_bytes(db.cluster)
        began, cpu = time.monotonic(), machine_cpu_seconds()
        while (now := time.monotonic()) < began + PERIOD_SECONDS:
            row = random.randint(1, db.rows)
            connection.query(f"UPDATE accounts SET balance = 1 WHERE id = {row}; INSERT INTO commits VALUES ({row})")
            latencies.append(1000 * (time.monotonic() - now))
            time.sleep(max(0, now + 1 / database.RATE - time.monotonic()))
        cpu = machine_cpu_seconds() - cpu
    return {
        ("median commit", "ms"): statistics.median(latencies),
        ("mean commit", "ms"): statistics.mean(latencies),
        ("longest commit", "ms"): max(latencies),
        ("CPU", "% of a core"): 100 * cpu / PERIOD_SECONDS,
        ("traffic", "kB/s"): (_sent_bytes(db.cluster) - sent) / 1000 / (time.monotonic() - began),
    }


def _sent_bytes(cluster: Cluster) -> int:
    return sum(map(int, cluster.site.on_hosts(f"cat /sys/class/net/{INTERFACE}/statistics/tx_bytes")))


def _measure_waits(figures: Figures, db: Database) -> None:
    drains, deaths, losses = [], [], []
    for _ in range(PERIODS):
        record = db.wait_replicated()
        with db.writing() as commits:
            db.kubectl("drain", record.node, "--ignore-daemonsets", "--delete-emptydir-data")
        db.kubectl("uncordon", record.node)
        drains.append(database.longest_gap(commits, 0))
        record = db.wait_replicated()
        with db.writing() as commits:
            time.sleep(random.uniform(5, 10))
            db.cluster.power("kill", record.node)
        deaths.append(database.longest_gap(commits, 0))
        times = [commit.time for commit in db.missing(commits)] or [0]
        losses.append(max(times) - min(times))
        db.cluster.power("start", record.node)
    db.wait_replicated()
    for what, values in (("wait in a drain", drains), ("wait after a node's death", deaths), ("lost writes", losses)):
        for kind, pick in (("median", statistics.median), ("least", min), ("most", max)):
            figures.add(f"{what}, {kind}", pick(values), "s")
