"""A node's lease ends before the federation counts it as expired, whatever is delayed or lost."""

import random

import pytest
from msgspec.structs import replace

from cluster.fencing.fences import Fence, fences_in
from cluster.fencing.lease import Lease
from cluster.fencing.timers import SHORT, STANDARD
from federation.failover.choice.evidence import Evidence
from federation.failover.choice.gate import Replacement, why_not_restore, why_not_switch
from federation.failover.fencing.application import fence_for, serves
from federation.failover.fencing.grants import ClusterVersion, FenceReport, Grant, report_on, reports_of, with_nodes
from federation.failover.fencing.withdrawal import Withdrawal, must_revoke
from federation.failover.records.state import DataState
from federation.placement.waits import waits_of
from tests.federations.templates import stateful_set

SCHEDULE = {"spec": {"repository": {"url": "s3:https://s3.example.com/backups", "secretName": "keys"}}}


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


def test_the_bucket_extends_a_lease_but_does_not_revive_one():
    lease = Lease(fence(), deadline=30, confirmed=0)
    assert [lease.needs_bucket(now) for now in (5, 15, 30)] == [False, True, False]
    lease.record_bucket_renewal(began=20, now=25)
    assert (lease.deadline, lease.needs_bucket(22), lease.needs_bucket(23)) == (50, False, True)
    lease.record_bucket_renewal(began=49, now=51)
    assert lease.deadline == 50


@pytest.mark.parametrize("seed", range(200))
def test_no_lease_is_valid_once_the_withdrawal_has_expired(seed):
    """Each step of a request takes any time, and the bucket refuses writes now and then. Another writer deletes and
    replays objects, and the server stamps each write."""
    chance, now, objects = random.Random(seed), 0.0, {}
    lease, withdrawal = Lease(fence(), deadline=STANDARD.lease), Withdrawal("id", now)
    revokes = chance.random() < 0.5

    def node():
        while True:
            began = now
            yield
            if chance.random() < 0.8:
                objects["lease"] = chance.randbytes(8)
                yield
                is_revoked = "revocation" in objects
                yield
                if not is_revoked:
                    lease.record_bucket_renewal(began, now)

    def federation():
        while True:
            requested = now
            yield
            content = objects.get("lease")
            yield
            withdrawal.record_lease(content, requested, now)
            if revokes and not withdrawal.is_revoked and chance.random() < 0.1:
                objects["revocation"] = chance.randbytes(8)
                yield
                withdrawal.is_revoked = True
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
        if seed % 2 and not withdrawal.is_expired:
            objects.pop("lease" if seed % 4 == 1 else "revocation", None)
        assert not (withdrawal.is_expired and lease.is_valid(now))


@pytest.mark.parametrize("seed", range(200))
def test_a_short_lease_is_counted_from_the_last_confirmation_whatever_is_delayed(seed):
    """Two syncs confirm, as when the leader changes. The node also writes to the bucket. Each step takes any time."""
    chance, now, short = random.Random(seed), 0.0, replace(fence(), term="db-aaaaaa-s1")
    member, status, objects = [0], {"confirmation": "first"}, {"lease": b"first"}
    lease, withdrawal = Lease(short, deadline=SHORT.lease), Withdrawal("id", 0, SHORT.wait)

    def sync():
        while True:
            renewals = member[0]
            yield
            status["confirmation"], is_withdrawn = chance.randbytes(8).hex(), "withdrawn" in status
            yield
            member[0] += not is_withdrawn and member[0] == renewals
            yield

    def node():
        while True:
            requested = now
            yield
            renewals = member[0]
            yield
            lease.record_read(replace(short, renewals=renewals), requested)
            if chance.random() < 0.05:
                objects["lease"] = chance.randbytes(8)
                yield
                lease.record_bucket_renewal(requested, now)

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

    actors, weights, has_expired = (sync(), sync(), node(), guard()), (1, 1, 1, 1), False
    for _ in range(1500):
        now += chance.expovariate(5)
        weights = (*(chance.randint(0, 1) for _ in range(3)), 1) if chance.random() < 0.02 else weights
        next(chance.choices(actors, weights)[0])
        has_expired |= withdrawal.is_expired
        assert not (has_expired and lease.is_valid(now - SHORT.margin))


def test_a_short_term_ends_a_longer_lease_and_counts_only_if_every_node_knows_it():
    short, lease = replace(fence(), term="db-aaaaaa-s1"), Lease(fence(), deadline=STANDARD.lease)
    lease.record_read(short, 1)
    assert lease.deadline == 1 + SHORT.lease

    new, released = reporting("a", short.term), reporting("b", short.term)
    new["metadata"]["annotations"]["hanse.io/short-leases"] = "true"
    assert [report_on(short, nodes, []).short for nodes in ([new], [new, released])] == [True, False]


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


def test_a_withdrawal_expires_without_a_write_and_says_what_it_waits_for():
    withdrawal = Withdrawal("id", 0)
    withdrawal.record_lease(b"a", 0, 1)
    assert withdrawal.expires == 1 + STANDARD.wait
    withdrawal.record_lease(b"b", 20, 21)
    assert withdrawal.expires is None
    assert withdrawal.reasons("east", 21) == ("the nodes of east still renew their lease in the bucket", "")
    withdrawal.record_lease(b"b", 20 + STANDARD.wait, 70)
    assert (withdrawal.expires, withdrawal.is_expired) == (21 + STANDARD.wait, False)
    withdrawal.error = "no answer"
    assert "cannot tell whether east has stopped" in withdrawal.reasons("east", 70)[1]
    withdrawal.record_lease(b"b", 21 + STANDARD.wait, 71)
    assert withdrawal.reasons("east", 71) == ("", "")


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
    assert must_revoke(replacement, evidence, is_reachable=False, is_probed=is_probed) == revokes
    assert (not why_not_switch(evidence, replacement)) == switches


def test_a_fence_covers_the_pods_of_the_workloads_and_all_that_mount_their_claims():
    template = {"metadata": {"labels": {"job": "report"}}, "spec": {"containers": []}}
    cron_job = {"apiVersion": "batch/v1", "kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": template}}}}
    custom = {"apiVersion": "example.com/v1", "kind": "Odd", "spec": {"selector": "text", "template": ["list"]}}
    others = [{**obj, "metadata": {"name": "other", "namespace": "shop"}} for obj in (cron_job, custom)]
    database = stateful_set("db", 1)

    covering = fence_for(Grant("shop", "db", "one"), SCHEDULE, [database, *others], DataState())

    labels = database["spec"]["selector"]["matchLabels"]
    assert all(map(covering.covers, (pod(**labels), pod("data-db-12"), pod(job="report"))))
    backup = pod("data-db-0", **{"backup.hanse.io/session": "hanse-backup"})
    assert not any(map(covering.covers, (backup, pod("data-db-admin"), pod(namespace="other", **labels), pod())))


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
    assert "node c" in report_on(covering, [good, node("c", "True", "damaged")], []).problem
    assert "no route" in report_on(covering, [node("a", "True", '{"one": "no route"}')], []).warning


def reporting(name: str, term: str, *, ready: str = "True", is_released: bool = False) -> dict:
    names = ["hanse.io/fences"] if is_released else ["hanse.io/fences", "hanse.io/fence-answers"]
    metadata = {"name": name, "uid": name, "annotations": dict.fromkeys(names, f'{{"{term}": ""}}')}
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


def test_a_term_is_outdated_by_a_removed_node_and_stops_serving_released_ones_for_good():
    new, released = reporting("a", "one"), reporting("b", "one", is_released=True)
    mixed = with_nodes(fence(), [new, released])
    assert (mixed.has_old_nodes, report_on(mixed, [new, released], []).outdated) == (True, False)
    upgraded = with_nodes(mixed, [new])
    assert (upgraded.has_old_nodes, report_on(upgraded, [new], []).outdated) == (False, True)
    assert with_nodes(upgraded, [new, released]).has_old_nodes is False


def test_an_invalid_report_counts_as_missing():
    assert reports_of({"status": {"fences": [{"term": 1}]}}) == {}


@pytest.mark.parametrize("text", ["{", "[1]", '[{"namespace": "a", "name": "b", "term": "c", "selectors": ["a in"]}]'])
def test_a_damaged_config_map_is_not_taken_for_an_empty_one(text):
    with pytest.raises(ValueError, match="is invalid"):
        fences_in({"data": {"fences": text}})
