"""Retention, the choice of a backup, the placement of copy Pods, and the checks of input."""

import datetime as dt

import pytest
import yaml

from cluster.data.applications.changes.privileges import reaches_beyond_namespace
from cluster.data.applications.claim_groups import WORKLOAD, claim_groups
from cluster.data.applications.contents import ClaimSet, Contents
from cluster.data.applications.hooks import annotation, pods_with_hooks, require_same_processes
from cluster.data.backups.catalog import Catalog, Snapshot
from cluster.data.backups.history.choice import Choice
from cluster.data.backups.history.lines import Backup, Consistency, in_order
from cluster.data.backups.history.retention import earlier_origins, expired_earlier
from cluster.data.backups.schedules import is_overdue, must_wait_for
from cluster.data.buckets.versions.rewinding import Version, plan_rewind
from cluster.data.copies.pods.manifests import CopyPod
from cluster.data.errors import BackupError
from cluster.data.repositories.repository import ClaimDirectory, Repository, declared_repository, parse_location
from cluster.machinery.labels import Selector

REPOSITORY = Repository(ClaimDirectory("store"), "password")
KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"}


def snapshots(name, time, *more, origin="east"):
    """Return the snapshot of a claim, and that of the record."""
    tags = [f"name={name}", f"origin={origin}", "schedule=nightly"]
    record = ["record", f"time=2026-{time}:00:00Z", "consistency=Live", f"claim=data-db-0:{name}", *more]
    return [Snapshot(name, tags), Snapshot(f"{name}-record", tags + record)]


CATALOG = Catalog(
    [
        *snapshots("january", "01-31T01"),
        *snapshots("morning", "02-01T01"),
        *snapshots("evening", "02-01T20"),
        *snapshots("newest", "02-09T01"),
        *snapshots("elsewhere", "01-01T01", origin="west"),
        *snapshots("replaced", "03-01T01", "replaced=true", origin="west"),
        *snapshots("interrupted", "03-02T01")[:1],
        *snapshots("damaged", "03-03T01")[1:],
    ]
)


@pytest.mark.parametrize(
    ("retention", "deleted"),
    [
        ({"last": 1}, {"january", "morning", "evening"}),
        ({"daily": 2}, {"january", "morning"}),
        ({"last": 2, "monthly": 2}, {"morning"}),
    ],
)
def test_retention_counts_only_complete_backups_of_its_origin(retention, deleted):
    [current] = (backup for backup in CATALOG.backups if backup.name == "newest")
    names = {snapshot.values("name")[0] for snapshot in CATALOG.expired(current, retention)}
    assert names == deleted | {"interrupted", "damaged"}
    assert not CATALOG.expired(current, {})


@pytest.mark.parametrize(
    ("fields", "chosen"),
    [
        ({}, ["newest"]),
        ({"origin": "west", "claims": ClaimSet(templates=("data-db",))}, ["elsewhere"]),
        ({"backup": "replaced"}, ["replaced"]),
        ({"before": dt.datetime(2026, 2, 2, tzinfo=dt.UTC)}, ["evening"]),
        ({"claims": ClaimSet(("other",))}, []),
        ({"claims": ClaimSet(templates=("data",))}, []),
    ],
)
def test_newest_matching_backup_is_chosen(fields, chosen):
    request = Choice(**fields)
    assert [backup.name for backup in CATALOG.backups if request.matches(backup)][-1:] == chosen


def test_new_volumes_are_placed_like_the_replicas():
    workload = yaml.safe_load("""
        apiVersion: apps/v1
        kind: StatefulSet
        metadata: {name: db}
        spec:
          volumeClaimTemplates: [{metadata: {name: data}}, {metadata: {name: log}}]
          template:
            metadata: {labels: {app: db}}
            spec:
              containers: [{name: main, resources: {requests: {memory: 4Gi}}}]
              nodeSelector: {disk: ssd}
              affinity:
                podAntiAffinity:
                  requiredDuringSchedulingIgnoredDuringExecution:
                  - {topologyKey: zone, labelSelector: {matchLabels: {app: db}}}
    """)
    expected = [("data-db-0", "log-db-0"), ("data-db-1", "log-db-1"), ("unused",)]
    groups = claim_groups([{"metadata": {"name": name}} for names in expected for name in names], [], [workload])
    first, second, _ = (
        CopyPod(group=group, image="restic", hostname="a", writable=True, is_bound=False).manifest({"labels": {}})
        for group in groups
    )

    assert [group.claims for group in groups] == expected
    assert first["spec"]["nodeSelector"] == {"disk": "ssd"}
    assert first["spec"]["containers"][0]["resources"]["requests"] == {"memory": "4Gi"}
    [[term]] = first["spec"]["affinity"]["podAntiAffinity"].values()
    assert term["labelSelector"]["matchLabels"] == second["metadata"]["labels"] == {WORKLOAD: groups[0].workload}


@pytest.mark.parametrize(
    "url", ["", "s3://bucket/a", "s3:http://host", "s3:http://a:b@host/c", "sftp:a:/b", "claim:../a"]
)
def test_invalid_repository_is_rejected(url):
    with pytest.raises(BackupError):
        parse_location(url, KEYS)


def test_tenant_gets_neither_the_masters_files_nor_the_nodes_keys():
    secret = {"metadata": {"name": "a"}, "data": {"RESTIC_PASSWORD": "eA=="}}
    with pytest.raises(BackupError, match="must begin with"):
        declared_repository("/var/backups", secret)
    with pytest.raises(BackupError, match="needs AWS_ACCESS_KEY_ID"):
        declared_repository("s3:http://127.0.0.1/bucket", secret)
    with pytest.raises(BackupError, match="not a valid namespace"):
        REPOSITORY.of("../other")


def test_backup_is_overdue_an_hour_after_its_time():
    schedule = {"spec": {"schedule": "0 2 * * *"}, "status": {"lastBackup": {"time": "2026-02-01T02:00:05Z"}}}
    assert not is_overdue(schedule, dt.datetime(2026, 2, 2, 2, 59, tzinfo=dt.UTC))
    assert is_overdue(schedule, dt.datetime(2026, 2, 2, 3, 1, tzinfo=dt.UTC))


def test_copy_fails_if_a_container_has_missed_its_hook():
    def hooked(phase="Running", restarts=0, command="sync"):
        pod = {
            "metadata": {"name": "db", "uid": "a", "annotations": {annotation("pre", "command"): command}},
            "spec": {
                "containers": [{"name": "db"}],
                "volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "a"}}],
            },
            "status": {"phase": phase, "containerStatuses": [{"restartCount": restarts}]},
        }
        return pods_with_hooks([pod], Selector(), ["a"])

    require_same_processes(hooked(), hooked())
    for before in ([], hooked()):
        with pytest.raises(BackupError, match="during the copy"):
            require_same_processes(before, hooked(restarts=1))
    for fields, why in (
        ({"phase": "Pending"}, "not started"),
        ({"command": ""}, "no Pod"),
        ({"command": "[1"}, "invalid"),
    ):
        with pytest.raises(BackupError, match=why):
            hooked(**fields)


def test_newest_backup_of_a_deleted_claim_is_kept():
    earlier = [*snapshots("a", "01-01T01", "claim=gone:a"), *snapshots("b", "01-02T01", "claim=gone:b")]
    catalog = Catalog([*earlier, *snapshots("c", "01-03T01"), *snapshots("d", "01-04T01")])
    deleted = catalog.expired(list(catalog.backups)[-1], {"last": 1})
    assert {snapshot.values("name")[0] for snapshot in deleted} == {"a", "c"}


@pytest.mark.parametrize("host_pid", [False, True])
def test_pods_beyond_baseline_are_privileged(host_pid):
    pod, harmless = {"spec": {"hostPID": host_pid}}, {"spec": {"template": {"spec": {}}}}
    for version, kind, fields in (
        ("v1", "Pod", pod),
        ("v1", "PodTemplate", {"template": pod}),
        ("apps/v1", "Deployment", {"spec": {"template": pod, "jobTemplate": harmless}}),
        ("batch/v1", "CronJob", {"spec": {"jobTemplate": {"spec": {"template": pod}}}}),
    ):
        obj = {"apiVersion": version, "kind": kind, "metadata": {"name": "a", "namespace": "b"}, **fields}
        assert reaches_beyond_namespace(obj) is host_pid


@pytest.mark.parametrize(
    ("spec", "waits"),
    [
        ({}, True),
        ({"claims": ["other"]}, False),
        ({"claims": ["deleted"]}, True),
        ({"claimTemplates": ["data-db"]}, True),
        ({"schedule": "other"}, False),
        ({"schedule": "db"}, True),
    ],
)
def test_schedule_waits_only_for_restores_that_may_overlap(spec, waits):
    restore = {"spec": spec, "status": {"phase": "Failed", "backup": {"claims": ["other"]}}}
    schedule = {"metadata": {"name": "db"}, "spec": {}, "status": {"lastBackup": {"claims": ["deleted"]}}}
    assert must_wait_for(restore, schedule, ["data-db-0"])
    schedule["spec"] = {"selector": {"matchLabels": {"app": "db"}}}
    assert must_wait_for(restore, schedule, ["data-db-0"]) is waits


def line(origin, generation, days, identity, *ancestors, **fields):
    """Return an origin's backups. Their numbers are their days."""
    fields = {"origin": origin, "generation": generation, "schedule": "db", "claims": ("data",), **fields}
    fields |= {"consistency": Consistency.LIVE, "contents": (Contents("data", identity, ancestors),)}
    start = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
    return [Backup(name=f"{origin}{day}", time=start + dt.timedelta(day), sequence=day, **fields) for day in days]


A, B = line("a", 1, (1, 2), "a"), line("b", 2, (3, 4), "b", ("a", 2))
C = line("c", 3, (5, 6), "c", ("b", 4), ("a", 2))
ALONE = line("a", 0, (1, 2), "a")


@pytest.mark.parametrize(
    ("backups", "retention", "expired"),
    [
        pytest.param([*A, *B, *C], {"last": 1}, "a1 a2 b3 b4", id="switchovers"),
        pytest.param([*A, *B, *C], {"daily": 3}, "a1 a2 b3", id="rules count all origins"),
        pytest.param([*A, *line("b", 2, (3,), "b", ("a", 1))], {"last": 1}, "a1", id="writes that were not restored"),
        pytest.param([*A, *line("a", 1, (7, 8), "a"), *B], {"last": 2}, "a1 a2 a7", id="cut off, and still running"),
        pytest.param([*A, *C, *B], {"last": 1}, "", id="superseded"),
        pytest.param([*A, *line("x", 2, (5,), "x", ("a", 2)), *B], {"last": 1}, "", id="forked"),
        pytest.param([*A, *line("b", 2, (3,), "b", unrelated=True)], {"last": 1}, "", id="empty claim"),
        pytest.param([*line("a", 1, (1,), "a", replaced=True), A[1], *B], {"last": 1}, "a2", id="replaced files"),
        pytest.param([*line("a", 1, (1, 2), "a", schedule="other"), *B], {"last": 1}, "", id="another schedule"),
        pytest.param([*ALONE, *line("b", 0, (30,), "b", ("a", 2))], {"last": 1}, "", id="rehearsal"),
        pytest.param([*ALONE, *line("b", 0, (40,), "b", ("a", 2))], {"last": 1}, "a1 a2", id="rebuilt cluster"),
        pytest.param([*ALONE, *line("b", 0, (40,), "b")], {"last": 1}, "", id="another application"),
    ],
)
def test_retention_reaches_origins_that_have_ended(backups, retention, expired):
    current, backups = backups[-1], in_order(backups)
    found = expired_earlier(backups, current, retention, earlier_origins(backups, current))
    assert [entry.name for entry in found] == expired.split()


@pytest.mark.parametrize(("day", "expired"), [(8, set()), (1, {"interrupted"})])
def test_an_earlier_origin_may_still_complete_a_recent_backup(day, expired):
    started = dt.datetime(2026, 1, day, tzinfo=dt.UTC)
    interrupted = Snapshot("interrupted", snapshots("interrupted", "", origin="west")[0].tags, started)
    old, new = snapshots("old", "01-01T01", "generation=1", "sequence=1", origin="west"), ("generation=2", "sequence=2")
    catalog = Catalog([*old, interrupted, *snapshots("new", "01-09T01", *new)])
    current = list(catalog.backups)[-1]
    assert catalog.expired(current, {"last": 2}) == []
    assert {snapshot.id for snapshot in catalog.expired(current, {"last": 2}, whole_history=True)} == expired


def test_a_rewind_orders_versions_of_one_second_and_counts_expired_ones():
    first, later = (dt.datetime(2026, 1, day, tzinfo=dt.UTC) for day in (1, 3))
    key, pack, index = f"keys/{'a' * 64}", f"data/bb/{'b' * 64}", f"index/{'c' * 64}"
    versions = [
        *(Version("config", name, later if name == "3" else first, name == "3", name) for name in "321"),
        Version(key, "1", first, True, "key"),
        Version(index, "1", first, False, "index"),
        Version(index, "2", first, True, None),
        Version(pack, "2", later, True, None),
        Version(f"data/keys/{'a' * 64}", "1", later, True, "of a repository in a subdirectory"),
    ]
    plan = plan_rewind(versions, later, {})
    assert ([step.versions for step in plan.steps], plan.expired) == ([[versions[1]]], 1)
    assert plan_rewind(versions, later, {("config", "3"): "2"}).steps == []
