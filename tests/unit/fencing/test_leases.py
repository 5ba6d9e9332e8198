"""A node's lease ends before the federation counts it as expired, whatever is delayed or lost."""

import random

import pytest
from msgspec.structs import replace

from cluster.data.applications.inventory import Inventory, Owner, Workload
from cluster.data.leases.fences import ANCESTORS, GUARDED, Fence, fences_in
from cluster.data.leases.lease import Lease
from cluster.data.leases.timers import SHORT, STANDARD
from cluster.data.leases.witness import FIXED_LEASE
from federation.api.records.placed_data import PlacedData
from federation.api.records.state import DataState
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.gate import Replacement, why_not_restore, why_not_switch
from federation.applications.fencing.application import fence_for, serves
from federation.applications.fencing.grants import ClusterVersion, FenceReport, Grant, report_on, reports_of, with_nodes
from federation.applications.fencing.silent_nodes import SilentNodes
from federation.applications.fencing.withdrawal import Signs, Withdrawal, must_revoke
from federation.applications.inventory.source import assess
from federation.placement.volumes.patterns import Declared
from federation.placement.waits import waits_of
from tests.federations.templates import stateful_set

SCHEDULE = {"spec": {"repository": {"url": "s3:https://s3.example.com/backups", "secretName": "keys"}}}
SILENT = Signs(is_reachable=False, has_dead_nodes=False, is_probed=False, is_lapsed=False)


def fence(renewals: int = 0, **fields) -> Fence:
    return Fence(namespace="shop", name="db", term="one", renewals=renewals, **fields)


def pod(*claims: str, namespace: str = "shop", node: str = "", **labels: str) -> dict:
    volumes = [{"name": "tmp", "emptyDir": {}}, *({"persistentVolumeClaim": {"claimName": name}} for name in claims)]
    return {"metadata": {"namespace": namespace, "labels": labels}, "spec": {"volumes": volumes, "nodeName": node}}


def test_only_the_second_renewal_after_a_read_confirms_and_from_the_time_of_that_read():
    lease = Lease(fence())
    lease.record_read(fence(7), 100)
    lease.record_read(fence(7), 103)
    lease.record_read(fence(8), 500)
    assert not lease.is_valid(500), "that write may have been on its way since before the withdrawal"

    lease.record_read(fence(9), 503)
    assert lease.deadline == 103 + STANDARD.lease
    lease.record_read(fence(10), 506)
    assert lease.deadline == 500 + STANDARD.lease


def test_a_restored_store_that_counts_again_confirms_nothing():
    lease = Lease(fence())
    for now, renewals in enumerate((50, 3, 4)):
        lease.record_read(fence(renewals), now)
    assert lease.deadline is None


def test_a_read_that_overlaps_a_new_start_of_the_counter_confirms_only_from_its_own_beginning():
    lease = Lease(fence())
    lease.record_read(fence(1), 104)
    lease.record_counter(50, 100)
    assert lease.deadline == 100 + STANDARD.lease


def test_the_bucket_extends_a_lease_but_revives_one_only_with_the_seal():
    lease = Lease(fence(), deadline=30, confirmed=0)
    assert [lease.needs_bucket(now) for now in (5, 15, 30)] == [False, True, True]
    lease.record_bucket_renewal("one", began=20, now=25)
    assert (lease.deadline, lease.needs_bucket(22), lease.needs_bucket(23)) == (50, False, True)
    lease.record_bucket_renewal("one", began=49, now=51)
    lease.record_bucket_renewal("earlier", began=49, now=51, is_sealed=True)
    assert lease.deadline == 50
    lease.record_bucket_renewal("one", began=49, now=51, is_sealed=True)
    assert lease.deadline == 79


def race_for_the_lease(seed: int) -> set[str]:
    """
    Let a node and a federation race, and return what has happened.

    Each step of a request takes any time, and the bucket refuses writes now and then. The node reboots. Another writer
    deletes objects and restores the first seal, and the server stamps each write.
    """
    chance, now, objects, events = random.Random(seed), 0.0, {"seal": b"intact"}, set()
    lease, withdrawal = Lease(fence(), deadline=STANDARD.lease), Withdrawal("id", now)
    waits_for_lapse = chance.random() < 0.7

    def node():
        while True:
            lease.deadline = None if chance.random() < 0.05 else lease.deadline
            began, is_lapsed = now, not lease.is_valid(now)
            yield
            if chance.random() < 0.8:
                objects["lease"] = chance.randbytes(8)
                yield
                is_revoked = "revocation" in objects
                yield
                is_sealed = is_lapsed and objects.get("seal") == b"intact"
                yield
                if not is_revoked:
                    lease.record_bucket_renewal("one", began, now, is_sealed=is_sealed)
                    events.update(["regained"] * (is_lapsed and lease.is_valid(now)))

    def federation():
        while True:
            if (withdrawal.is_lapsed or not waits_for_lapse) and not withdrawal.is_revoked and chance.random() < 0.3:
                for name in ("seal", "revocation"):
                    yield
                    objects[name] = chance.randbytes(8)
                yield
                withdrawal.revoked_at = now
            requested = now
            yield
            content = objects.get("lease")
            yield
            withdrawal.record_lease(content, requested, now)
            if withdrawal.is_revoked:
                requested = now
                yield
                content = objects.get("revocation")
                yield
                withdrawal.record_revocation(content, requested, now)

    actors, weights = (node(), federation()), (1, 1)
    for _ in range(600):
        now += chance.expovariate(1)
        weights = chance.choice(((1, 1), (0, 1), (1, 0))) if chance.random() < 0.02 else weights
        next(chance.choices(actors, weights)[0])
        if seed % 2 and chance.random() < 0.05:
            objects.pop(chance.choice(("lease", "revocation", "seal")), None)
            objects["seal"] = chance.choice((objects.get("seal"), b"intact, and written again"))
        assert not (withdrawal.is_expired and lease.is_valid(now))
    return events | {"expired"} if withdrawal.is_expired else events


def test_no_lease_is_valid_once_the_withdrawal_has_expired():
    assert sum(race_for_the_lease(seed) == {"regained", "expired"} for seed in range(300)) > 50


def test_silence_alone_would_not_end_a_lease_that_can_be_regained(monkeypatch):
    def record_lease(withdrawal, *arguments, record=Withdrawal.record_lease):
        record(withdrawal, *arguments)
        withdrawal.is_expired |= withdrawal.is_lapsed

    monkeypatch.setattr(Withdrawal, "record_lease", record_lease)
    with pytest.raises(AssertionError):
        list(map(race_for_the_lease, range(300)))


@pytest.mark.parametrize("seed", range(200))
def test_a_short_lease_is_counted_from_the_last_confirmation_whatever_is_delayed(seed):
    """
    Two syncs confirm, as when the leader changes, and the node's reads overlap. It also writes to the bucket. Each step
    takes any time.
    """
    chance, now, short = random.Random(seed), 0.0, replace(fence(), term="db-aaaaaa-s1")
    member, status, objects = [0], {"confirmation": "first"}, {"lease": b"first"}
    lease, withdrawal = Lease(short, deadline=SHORT.lease), Withdrawal("id", 0, SHORT.wait)

    def sync():
        written = None
        while True:
            renewals = written or member[0]
            yield
            status["confirmation"], is_withdrawn = chance.randbytes(8).hex(), "withdrawn" in status
            yield
            written = renewals + 1 if not is_withdrawn and member[0] == renewals else None
            member[0] = written or member[0]
            yield

    def node(record):
        while True:
            requested = now
            yield
            renewals = member[0]
            yield
            record(renewals, requested)
            if chance.random() < 0.05:
                objects["lease"] = chance.randbytes(8)
                yield
                lease.record_bucket_renewal(short.term, requested, now)

    def guard():
        seen, earlier = ClusterVersion({"status": dict(status)}, None, now), (objects["lease"], now)
        while chance.random() < 0.97:
            seen = ClusterVersion({"status": dict(status)}, seen, now)
            yield
        status["withdrawn"] = "id"
        yield
        withdrawal.count_from(ClusterVersion({"status": dict(status)}, seen, now).confirmed, earlier)
        while True:
            requested = now
            yield
            content = objects["lease"]
            yield
            withdrawal.record_lease(content, requested, now)

    regular = node(lambda renewals, requested: lease.record_read(replace(short, renewals=renewals), requested))
    actors, weights, has_expired = (sync(), sync(), regular, node(lease.record_counter), guard()), (1,) * 5, False
    for _ in range(1500):
        now += chance.expovariate(5)
        weights = (*(chance.randint(0, 1) for _ in range(4)), 1) if chance.random() < 0.02 else weights
        next(chance.choices(actors, weights)[0])
        has_expired |= withdrawal.is_lapsed
        assert not (has_expired and lease.is_valid(now - SHORT.margin))


def test_a_short_term_ends_a_longer_lease_and_counts_only_if_every_node_knows_it():
    short, lease = replace(fence(), term="db-aaaaaa-s1"), Lease(fence(), deadline=STANDARD.lease)
    lease.record_read(short, 1)
    assert lease.deadline == 1 + SHORT.lease

    new, late = reporting("a", short.term), reporting("b", "one")
    assert [report_on(short, nodes, []).short for nodes in ([new], [new, late])] == [True, False]


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        ({"objectives": {"recoverySeconds": 45}}, (30, STANDARD)),
        ({"objectives": {"recoverySeconds": 1}, "timers": "FromObjective"}, (10, SHORT)),
        ({"objectives": {"recoverySeconds": 99}, "timers": "FromObjective"}, (37, SHORT)),
        ({"objectives": {"recoverySeconds": 300}, "timers": "FromObjective"}, (138, STANDARD)),
    ],
)
def test_the_timers_follow_the_objective_only_on_request(data, expected):
    assert waits_of({"data": {"fencing": True, **data}}) == expected


def test_a_withdrawal_needs_a_revocation_but_no_second_wait_and_says_what_it_waits_for():
    withdrawal = Withdrawal("id", 0)
    withdrawal.record_lease(b"a", 0, 1)
    assert withdrawal.expires == 1 + STANDARD.wait
    withdrawal.record_lease(b"b", 20, 21)
    assert withdrawal.expires is None
    assert withdrawal.reasons("east", 21) == ("the nodes of east still renew their lease in the bucket", "")
    withdrawal.record_lease(b"b", 20 + STANDARD.wait, 70)
    assert (withdrawal.expires, withdrawal.is_expired) == (21 + STANDARD.wait, False)
    withdrawal.error = "no answer"
    assert all("cannot revoke the lease of east" in reason for reason in withdrawal.reasons("east", 70))
    withdrawal.error, withdrawal.revoked_at = "", 72
    withdrawal.record_lease(b"b", 71, 73)
    assert withdrawal.reasons("east", 73) == ("the lease of east has lapsed, but is not revoked yet", "")
    withdrawal.record_lease(b"b", 73, 74)
    assert withdrawal.reasons("east", 74) == ("", "")


def test_only_marked_writes_show_that_the_pods_of_a_silent_node_run():
    def verdict(content) -> str:
        nodes = SilentNodes()
        for second in range(0, 60, 2):
            nodes.record_lease(content(second), second, second)
        return nodes.why_pods_may_run("east", SHORT)

    assert "its Pods still run" in verdict(lambda second: b"silent%d" % (second // 10))
    assert "its Pods still run" in verdict(lambda second: FIXED_LEASE + b"version %d" % second)
    assert verdict(lambda second: b"silent%d" % min(second, 30)) == ""
    assert verdict(lambda second: b"%d" % second) == ""


@pytest.mark.parametrize(
    ("replacement", "evidence", "is_probed", "restores", "revokes", "switches"),
    [
        (Replacement.AUTOMATIC, Evidence(), True, True, True, True),
        (Replacement.AUTOMATIC, Evidence(answers="yes"), True, False, False, False),
        (Replacement.AUTOMATIC, Evidence(maintenance="yes"), True, False, False, False),
        (Replacement.AUTOMATIC, Evidence(not_fenced="yes"), False, True, False, False),
        (Replacement.AUTOMATIC, Evidence(cannot_fence="yes"), True, True, True, False),
        (
            Replacement.REQUESTED,
            Evidence(answers="a", maintenance="b", cannot_fence="c"),
            False,
            True,
            True,
            True,
        ),
        (Replacement.REQUESTED, Evidence(not_fenced="yes"), False, True, True, False),
    ],
)
def test_the_gate(replacement, evidence, is_probed, restores, revokes, switches):
    assert (not why_not_restore(evidence, replacement)) == restores
    assert must_revoke(replacement, evidence, SILENT._replace(is_probed=is_probed)) == revokes
    assert (not why_not_switch(evidence, replacement)) == switches


def test_a_failover_revokes_the_lease_of_a_reachable_cluster_only_for_a_dead_node():
    back = SILENT._replace(is_reachable=True, is_probed=True)
    assert not must_revoke(Replacement.AUTOMATIC, Evidence(), back)
    assert must_revoke(Replacement.AUTOMATIC, Evidence(), back._replace(has_dead_nodes=True))


def test_a_lapsed_lease_is_revoked_without_probes_but_not_during_maintenance():
    signs = SILENT._replace(is_lapsed=True)
    assert must_revoke(Replacement.AUTOMATIC, Evidence(not_fenced="yes"), signs)
    assert not must_revoke(Replacement.AUTOMATIC, Evidence(maintenance="yes"), signs)


def test_a_fence_covers_the_pods_of_the_workloads_and_all_that_mount_their_claims():
    template = {"metadata": {"labels": {"job": "report"}}, "spec": {"containers": []}}
    cron_job = {"apiVersion": "batch/v1", "kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": template}}}}
    custom = {"apiVersion": "example.com/v1", "kind": "Odd", "spec": {"selector": "text", "template": ["list"]}}
    others = [{**obj, "metadata": {"name": "other", "namespace": "shop"}} for obj in (cron_job, custom)]
    database = stateful_set("db", 1)

    covering = fence_for(Grant("shop", "db", "one"), SCHEDULE, [database, *others], PlacedData())

    labels = database["spec"]["selector"]["matchLabels"]
    assert all(map(covering.covers, (pod(**labels), pod("data-db-12"), owned_by("Job", "other-29000000"))))
    assert not covering.covers(pod(job="report"))
    backup = pod("data-db-0", **{"backup.hanse.io/session": "hanse-backup"})
    assert not any(map(covering.covers, (backup, pod("data-db-admin"), pod(namespace="other", **labels), pod())))


def owned_by(kind: str, name: str, **labels: str) -> dict:
    labels |= {"pod-template-hash": name.rpartition("-")[2]} if kind == "ReplicaSet" and not labels else {}
    owned = pod(**labels)
    owned["metadata"]["ownerReferences"] = [{"kind": kind, "name": name}]
    return owned


def test_a_fence_covers_what_descends_from_the_objects_whatever_its_labels():
    template = {"template": {"spec": {"containers": []}}}
    followers = [
        {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": spec}
        for version, kind, name, spec in (
            ("batch/v1", "Job", "import", template),
            ("batch/v1", "CronJob", "report", {"jobTemplate": {"spec": template}}),
            ("apps/v1", "Deployment", "web", template),
            ("example.com/v1", "Database", "db", {}),
        )
    ]
    grandchild, stranger = owned_by("Job", "vacuum"), owned_by("Job", "vacuum")
    grandchild["metadata"]["annotations"] = {ANCESTORS: "Database db,Task vacuum"}
    stranger["metadata"]["annotations"] = {ANCESTORS: "Database blog,Task vacuum"}

    covering = fence_for(Grant("shop", "db", "one"), SCHEDULE, followers, PlacedData())

    owners = ("Job", "import"), ("Job", "report-29982240"), ("ReplicaSet", "web-5f6d"), ("Database", "db")
    assert all(map(covering.covers, (grandchild, *(owned_by(*owner) for owner in owners))))
    lookalikes = owned_by("Job", "report-once"), owned_by("Job", "report-2"), owned_by("ReplicaSet", "web-test", a="b")
    assert not any(map(covering.covers, (pod(), stranger, *lookalikes)))


def test_an_ingress_belongs_to_the_application_whose_pods_it_leads_to():
    database = stateful_set("db", 1) | {"metadata": {"uid": "1"}}
    services = {"db": {"spec": {"selector": database["spec"]["selector"]["matchLabels"]}}, "blog": {"spec": {}}}
    for backend, expected in (("db", True), ("blog", False), ("missing", False)):
        ingress = {
            "kind": "Ingress",
            "metadata": {"uid": "2"},
            "spec": {"defaultBackend": {"service": {"name": backend}}},
        }
        assert serves(ingress, [database], services.get) == expected


def test_every_node_that_has_or_can_get_a_pod_must_report_the_fence():
    def node(name: str, ready: str, enforced: str = "{}") -> dict:
        status = {"conditions": [{"type": "Ready", "status": ready}]}
        return {"metadata": {"name": name, "annotations": {"hanse.io/fences": enforced}}, "status": status}

    covering, good, down = fence(claims=("data",)), node("a", "True", '{"one": ""}'), node("b", "Unknown")
    assert report_on(covering, [good, down], [pod("data", node="a")]) == FenceReport("one")
    assert "node b" in report_on(covering, [good, down], [pod("data", node="b")]).problem
    assert not report_on(covering, [good, down], [pod("data", node="b") | {"status": {"phase": "Succeeded"}}]).problem
    assert "node c" in report_on(covering, [good, node("c", "True", "damaged")], []).problem
    assert "no route" in report_on(covering, [node("a", "True", '{"one": "no route"}')], []).warning


def test_a_report_is_pending_only_if_the_nodes_just_need_more_time():
    covering, pods = fence(claims=("data",)), [pod("data", node="b")]
    late, silent = reporting("a", "other-term"), reporting("b", "other-term", ready="Unknown")
    assert report_on(covering, [late], pods).pending
    assert not report_on(covering, [late, silent], pods).pending
    assert not report_on(covering, [reporting("a", "one")], pods).pending


def reporting(name: str, term: str, *, ready: str = "True", has_guard: bool = True) -> dict:
    annotations = {"hanse.io/fences": f'{{"{term}": ""}}'} | ({GUARDED: "true"} if has_guard else {})
    metadata = {"name": name, "uid": name, "annotations": annotations}
    return {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": ready}]}}


def test_a_silent_node_may_have_an_earlier_term_if_the_federation_revokes_that():
    covering = Fence(namespace="shop", name="db", term="db-aaaaaa-bbbbbb222222", claims=("data",))
    for term, ready, can_fence in (
        ("db-aaaaaa-bbbbbb111111", "Unknown", True),
        ("db-aaaaaa-bbbbbb111111", "True", False),
        ("db-cccccc-bbbbbb111111", "Unknown", False),
    ):
        report = report_on(covering, [reporting("a", term, ready=ready)], [pod("data", node="a")])
        assert (not report.problem) == can_fence


def test_the_silence_of_a_node_without_a_lease_guard_proves_nothing():
    covering, pods = fence(claims=("data",)), [pod("data", node="a")]
    ready, silent = (reporting("a", "one", ready=ready, has_guard=False) for ready in ("True", "Unknown"))
    assert report_on(covering, [ready], pods) == FenceReport("one", guarded=False)
    assert "its lease guard did not run" in report_on(covering, [silent], pods).problem
    assert report_on(covering, [reporting("a", "one", ready="Unknown")], pods) == FenceReport("one", guarded=True)


def test_a_fence_covers_the_pods_of_the_workloads_that_an_operator_has_created():
    pooler, monitor = owned_by("ReplicaSet", "db-pooler-5f6d"), owned_by("PodSet", "db-monitor")
    database = Owner("example.com", "Database", "db")
    workloads = (
        Workload(Owner("apps", "Deployment", "db-pooler"), database, (pooler,), is_batch=False),
        Workload(database, database, (monitor,), is_batch=False),
    )
    for number, each in enumerate((pooler, monitor)):
        each["metadata"]["name"] = str(number)
    source = assess(Inventory({}, workloads, (), {}), DataState(), Declared(operated=frozenset([database])), {}, ())

    covering = fence_for(Grant("shop", "db", "one"), SCHEDULE, [], PlacedData(pod_owners=source.pod_owners))

    assert all(map(covering.covers, (pooler, monitor, owned_by("ReplicaSet", "db-pooler-77aa"))))
    assert not any(map(covering.covers, (owned_by("ReplicaSet", "db-pooler-two-5f6d"), owned_by("PodSet", "blog"))))


def test_a_term_is_outdated_by_a_removed_node():
    staying, removed = reporting("a", "one"), reporting("b", "one")
    both = with_nodes(fence(), [staying, removed])
    assert not report_on(both, [staying, removed], []).outdated
    assert report_on(with_nodes(both, [staying]), [staying], []).outdated


def test_an_invalid_report_counts_as_missing():
    assert reports_of({"status": {"fences": [{"term": 1}]}}) == {}


@pytest.mark.parametrize("text", ["{", "[1]", '[{"namespace": "a", "name": "b", "term": "c", "selectors": ["a in"]}]'])
def test_a_damaged_config_map_is_not_taken_for_an_empty_one(text):
    with pytest.raises(ValueError, match="is invalid"):
        fences_in({"data": {"fences": text}})
