"""
Benchmark the classes `local`, `instant` and `replicated` at full speed, and a first copy against `btrfs send` over SSH.

HANSE_GIGABYTES has the sizes of the small and the aged database, by default "0.3 5". These need 22 GB beyond the 15 %
of the disk that kubelets keep free. HANSE_SECONDS is the length of a period, by default 5.
"""

import asyncio
import contextlib
import json
import os
import re
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.data.copies.instant.node_copies import NodeCopies
from cluster.data.replicas.directories import listing_or_none
from cluster.kubelet.volumes.btrfs.pool import DIRECTORY
from cluster.settings import LOCAL_VOLUMES_DIR
from tests.bench.figures import Figures
from tests.bench.local_cluster import HOME
from tests.bench.recovery import database, first_copy
from tests.bench.recovery.applications import writer_manifest
from tests.bench.recovery.rounds import add_range, add_rounds, alternate
from tests.bench.recovery.sites import note
from tests.machines.conftest import BIN, Operator
from tests.machines.windows import local_cluster
from tests.soak.postgresql import load_postgresql
from tests.soak.replicated_database import CLAIM, Cluster, Database, wait_for

NAME, CLASSES = "speed", ("local", "instant", "replicated")
SOURCE, TARGET = f"{NAME}-2", f"{NAME}-3"
"""All Pods run on the first of the two workers."""
SECONDS = int(os.environ.get("HANSE_SECONDS", "5"))
_CLIENTS, _AGED_PAGES_PER_GB, _WRITER_CLAIM = 4, 64_000, "data-app-0"
_SPEED = r"tps = ([\d.]+)"
_TRANSACTION = r"""
\set row random(1, {rows})
BEGIN; UPDATE accounts SET balance = balance + 1 WHERE id = :row; INSERT INTO commits VALUES (:row); END;
"""
_AGEING = """
use IO::Handle;
($count, $table) = @ARGV; @names = $table; push @names, "$table." . @names while -s ("$table." . @names);
$pages += (-s) / 8192 for @names;
@files = map { open(my $file, "+<", $_) or die; $file } @names;
for (1 .. $count) {
    $number = int rand $pages; ($file, $at) = ($files[$number >> 17], $number % 2**17 * 8192);
    sysseek($file, $at, 0); sysread($file, $page, 8192) == 8192 or die;
    sysseek($file, $at, 0); syswrite($file, $page) == 8192 or die;
    unless ($_ % 8192 and $_ < $count) { $_->sync for @files }
}
"""
"""It writes random pages of an idle table again. That fragments its files as updates do, but faster."""
_RANDOM_WRITES = """
use IO::Handle;
open(F, "+<", "/data/file") or die; $pages = (-s F) / 8192;
$end = time + 1; select(undef, undef, undef, 0.005) while time < $end; $end += shift;
sysread(F, $page, 8192);
while (time < $end) { sysseek(F, 8192 * int(rand $pages), 0); syswrite(F, $page) or die; ++$count % 128 or F->sync }
print $count * 8192;
"""
"""It syncs after each MiB, and prints the bytes that it has written."""


def measure(figures: Figures) -> None:
    with three_hosts() as cluster:
        small, large = map(float, os.environ.get("HANSE_GIGABYTES", "0.3 5").split())
        measure_small(figures, cluster, small)
        measure_aged(figures, cluster, large)


@contextlib.contextmanager
def three_hosts() -> Iterator[Cluster]:
    (home := Path(os.environ.get("HANSE_TEST_HOME", HOME))).mkdir(parents=True, exist_ok=True)
    with local_cluster(operator := Operator(home, str(BIN / "kubectl")), NAME, 3, "--masters=1") as site:
        load_postgresql(operator, NAME)
        yield Cluster(site)


def measure_small(figures: Figures, cluster: Cluster, gigabytes: float) -> None:
    databases = _create(cluster, CLASSES, gigabytes, aged_pages=0)
    add_rounds(figures, f"{gigabytes:g} GB: commits", _commits(databases), "/s")
    _measure_random_writes(figures, databases, int(gigabytes * 10**9))
    _delete(databases[2])
    size, instant = int(min(0.8, 4 * gigabytes) * 10**9), databases[1]
    _fill(instant, size)
    first_copy.measure(figures, cluster.site, (SOURCE, TARGET), _volume(instant, _WRITER_CLAIM), size)
    _delete(*databases[:2])


def measure_aged(figures: Figures, cluster: Cluster, gigabytes: float) -> None:
    """The class `replicated` comes last and alone, so that a smaller disk is enough."""
    has_image = f"test -e {LOCAL_VOLUMES_DIR / DIRECTORY}.img && echo yes; true"

    def create(classes: Sequence[str]) -> list[Database]:
        wait_for(lambda: "yes" not in "".join(cluster.site.on_hosts(has_image)), "the images are gone")
        return _create(cluster, classes, gigabytes, int(gigabytes * _AGED_PAGES_PER_GB))

    what, results = f"{gigabytes:g} GB, aged: commits", _commits(first := create(CLASSES[:2]))
    add_rounds(figures, what, results, "/s")
    _delete(*first)
    add_rounds(figures, what, results | _commits(create(CLASSES[2:])), "/s", added=results)
    pauses = cluster.get("events", "-A", "--field-selector=reason=VolumeQuotasPaused")["items"]
    figures.add("pauses of the quotas", len(pauses), "")


def _create(cluster: Cluster, classes: Sequence[str], gigabytes: float, aged_pages: int) -> list[Database]:
    """Return a database of each class, in the namespace with the name of the class."""

    def create(storage_class: str) -> Database:
        db = Database(cluster, storage_class).create(gigabytes, storage_class)
        db.kubectl("annotate", "namespace", db.namespace, "backup.hanse.io/keep-deleted=0")
        size = f"{int(gigabytes * 1024) + 1537}Mi"  # at full speed, the log needs more room
        patch = {"spec": {"resources": {"requests": {"storage": size}}}}
        db.kubectl("patch", "pvc", CLAIM, "--patch", json.dumps(patch))
        db.kubectl("wait", f"pvc/{CLAIM}", f"--for=jsonpath={{.status.capacity.storage}}={size}", "--timeout=2m")
        if aged_pages and storage_class != "local":  # ext4 and XFS overwrite in place
            (table,) = database.query(db.endpoint(SOURCE), "SELECT pg_relation_filepath('accounts')")
            ageing = "perl", "-e", _AGEING, str(aged_pages), f"/data/pgdata/{table}"
            cluster.site.kubectl("exec", "db-0", "-n", db.namespace, "--", *ageing, timeout=1800)
        return db

    with _on_source(cluster), ThreadPoolExecutor() as pool:
        databases = list(pool.map(create, classes))
    note(f"loaded {gigabytes:g} GB on {', '.join(classes)}")
    for db in databases:
        _settle(db, CLAIM)
    return databases


@contextlib.contextmanager
def _on_source(cluster: Cluster) -> Iterator[None]:
    cluster.site.kubectl("cordon", TARGET)
    yield
    cluster.site.kubectl("uncordon", TARGET)


def _delete(*databases: Database) -> None:
    cluster, namespaces = databases[0].cluster, [db.namespace for db in databases]
    cluster.site.kubectl("delete", "namespace", *namespaces)

    def is_gone() -> bool:
        return all(each["spec"]["claimRef"]["namespace"] not in namespaces for each in cluster.get("pv")["items"])

    wait_for(is_gone, f"the volumes of {', '.join(namespaces)} are gone")


def _commits(databases: list[Database]) -> dict[str, list[float]]:
    def period(db: Database) -> float:
        command = ("pgbench", "--no-vacuum", f"--client={_CLIENTS}", "--file=-", f"--time={_seconds(db)}")
        output = db.kubectl("exec", "-i", "db-0", "--", *command, stdin=_TRANSACTION.format(rows=db.rows))
        database.query(db.endpoint(SOURCE), "CHECKPOINT")
        if len(databases) > 1:
            _settle(db, CLAIM)
        note(f"{db.namespace}: {(speed := float(re.findall(_SPEED, output)[0])):.0f} commits a second")
        return speed

    return alternate({db.namespace: partial(period, db) for db in databases})


def _seconds(db: Database) -> int:
    """A period must be long enough for several copies."""
    return SECONDS * 3 if db.namespace == "replicated" else SECONDS


def _measure_random_writes(figures: Figures, databases: list[Database], size: int) -> None:
    """The database of the writer's class is its quiet neighbor."""
    waits: dict[str, list[float]] = {db.namespace: [] for db in databases}
    ages: dict[str, list[float]] = {_WRITER_CLAIM: [], CLAIM: []}

    def start(db: Database) -> None:
        db.kubectl("apply", "-f-", stdin=writer_manifest(db.namespace, db.namespace, storage="1Gi"))
        db.kubectl("rollout", "status", "statefulset/app", "--timeout=280s")
        _fill(db, size)
        db.kubectl("exec", "app-0", "--", "perl", "-e", _AGEING, str(size // 8192), "/data/file")

    def period(db: Database) -> float:
        volumes = {claim: _volume(db, claim) for claim in ages if db.namespace == "replicated"}
        oldest, began = dict.fromkeys(volumes, 0.0), time.time()
        with contextlib.closing(database.Connection(db.endpoint(SOURCE), 120)) as client, ThreadPoolExecutor() as pool:
            writer = pool.submit(db.kubectl, "exec", "app-0", "--", "perl", "-e", _RANDOM_WRITES, str(_seconds(db)))
            neighbor = pool.submit(_longest_commit, client, writer)
            while volumes and not writer.done():
                for claim, volume in volumes.items():
                    oldest[claim] = max(oldest[claim], time.time() - max(began, _replica(db, volume)[0]))
                time.sleep(1)
        waits[db.namespace].append(neighbor.result())
        for claim, seconds in oldest.items():
            ages[claim].append(seconds)
        _settle(db, _WRITER_CLAIM)
        return int(writer.result()) / 10**6 / _seconds(db)

    with _on_source(databases[0].cluster), ThreadPoolExecutor() as pool:
        list(pool.map(start, databases))
    _settle(databases[-1], _WRITER_CLAIM)
    add_rounds(figures, "random writes", alternate({db.namespace: partial(period, db) for db in databases}), "MB/s")
    for name, seconds in waits.items():
        add_range(figures, f"longest wait of a quiet neighbor, {name}", seconds, "s")
    add_range(figures, "greatest age of the writer's replica", ages[_WRITER_CLAIM], "s")
    add_range(figures, "greatest age of the neighbor's replica", ages[CLAIM], "s")


def _longest_commit(client: database.Connection, writer: Future[str]) -> float:
    longest = 0.0
    while not writer.done():
        began = time.monotonic()
        client.query("INSERT INTO commits VALUES (0)")
        longest = max(longest, time.monotonic() - began)
        time.sleep(0.05)
    return longest


def _fill(db: Database, size: int) -> None:
    script = f"head -c {size // 8192 * 8192} /dev/urandom > /data/file; sync /data/file"
    db.kubectl("exec", "app-0", "--", "sh", "-ec", script)


def _volume(db: Database, claim: str) -> str:
    return db.cluster.get("pvc", claim, "-n", db.namespace)["spec"]["volumeName"]


def _replica(db: Database, volume: str, *, compare: bool = False) -> tuple[float, bool]:
    """Return the time of the replica's newest copy, and with `compare` whether that has all writes."""

    async def ask() -> tuple[float, bool]:
        async with ApiClient(load_kubeconfig(db.cluster.site.kubeconfig)) as client:
            listing = await listing_or_none(NodeCopies(client, TARGET), volume)
            if not (listing and listing.copies):
                return 0, False
            last = listing.copies[-1]
            return last.time.timestamp(), compare and await NodeCopies(client, SOURCE).is_unchanged(volume, last.name)

    return asyncio.run(ask())


def _settle(db: Database, claim: str) -> None:
    """Wait until the copies of one period can no longer slow down the next one."""
    if db.namespace == "replicated":
        volume, began = _volume(db, claim), time.time()

        def is_current() -> bool:
            taken, is_unchanged = _replica(db, volume, compare=True)
            return taken >= began or is_unchanged

        wait_for(is_current, "the replica has all writes", 900)
        time.sleep(SECONDS / 4)  # the kernel frees the previous copy
