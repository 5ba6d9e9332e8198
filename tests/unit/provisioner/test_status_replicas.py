"""`provision status` says whether each replicated claim would survive its node."""

import datetime as dt
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.storage import annotations, replicas
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import affinity_for
from cluster.api.storage.replicas import MISSING_WRITES, REPLICATED, Reason, Record, Term
from cluster.controller_manager.replicas.objects import next_condition
from cluster.data.kinds import DRILL, RETAINED
from cluster.data.leases.fences import PAUSED
from cluster.data.replicas.survival import local_claims, problems_among, verdicts
from cluster.machinery.timestamps import format_time
from provisioner.actions.status.advice import advise
from provisioner.actions.status.fenced_pods import read_fenced_pods
from provisioner.actions.status.model import ClusterStatus, LostClaim, VolumeFinding
from provisioner.actions.status.overview import exit_code, summarize
from provisioner.actions.status.replicas import judge_claims
from provisioner.actions.status.text import status_json, status_lines
from tests.fakes.memory_api import MemoryApi, MemoryClient

NOW = dt.datetime(2027, 1, 4, 12, tzinfo=dt.UTC)
GIVE_UP = "kubectl annotate pvc -n shop db local.hanse.io/give-up-node=n1"


def ago(seconds: float) -> dt.datetime:
    return NOW - dt.timedelta(seconds=seconds)


def pair(reason: Reason | None, *, since: float = 3600, copied: float | None = 5, **metadata: Any) -> tuple[Any, Any]:
    """Return a claim with the condition that the controller writes, and its volume."""
    created = {"creationTimestamp": format_time(ago(since))}
    claim: Any = {
        "metadata": {"name": "db", "namespace": "shop", "uid": "1", **created, **metadata},
        "spec": {"volumeName": "pvc-1"},
    }
    if reason is not None:
        time = None if copied is None else ago(copied)
        claim["status"] = {"conditions": [next_condition(claim, reason, "The cause.", time, ago(since))]}
    marks = {"labels": {REPLICATED: "true"}, "annotations": {annotations.PROVISIONED_BY: LOCAL_PROVISIONER}}
    spec = {"claimRef": {"uid": "1"}, "nodeAffinity": affinity_for("n1")}
    return claim, {"metadata": {"name": "pvc-1", **created, **marks}, "spec": spec}


def status_of(claim: Any, volume: Any, **more: Any) -> ClusterStatus:
    found, others = judge_claims(local_claims([claim], [volume], []), NOW)
    is_healthy = not any(each.is_critical for each in found)
    return ClusterStatus(
        "c", "cluster", "local", is_healthy, [], [], replicated_claims=found, unreplicated_claims=others, **more
    )


def said(status: ClusterStatus) -> str:
    return "\n".join(status_lines(status))


@pytest.mark.parametrize(
    ("objects", "code", "line"),
    [
        (pair(Reason.REPLICATED), 0, "would survive node n1. Its copy is at most 5 s old."),
        (pair(Reason.REPLICATED, copied=75), 0, "would survive node n1."),
        (pair(Reason.REPLICATED, copied=120), 1, "may not survive node n1. No controller has reported"),
        (pair(Reason.ON_ONLY_MASTER, copied=120), 1, "may not survive node n1. No controller has reported"),
        (pair(None), 1, "may not survive node n1. No controller has reported"),
        (pair(None, since=5), 0, "would not survive node n1. Its first copy has not begun."),
        (pair(Reason.FIRST_COPY, since=300, copied=None), 0, "would not survive node n1. The cause."),
        (pair(Reason.REPLICA_UNAVAILABLE, since=300, copied=300), 0, "would not survive node n1. The cause."),
        (pair(Reason.REPLICA_UNAVAILABLE, copied=3600), 5, "would not survive node n1. The cause."),
        (pair(Reason.ON_ONLY_MASTER), 5, "would not survive node n1. The cause."),
        (pair(Reason.WAITING_FOR_NODE, since=30), 1, "is unavailable. The cause."),
    ],
)
def test_only_a_lasting_risk_needs_attention(objects: tuple[Any, Any], code: int, line: str) -> None:
    status = status_of(*objects)

    assert f"Claim shop/db {line}" in said(status)
    assert (exit_code([summarize(status, "")]), bool(advise(status))) == (code, code != 0)
    assert "provision cluster" not in said(status)


def test_a_known_risk_can_be_acknowledged_and_is_still_shown() -> None:
    status = status_of(*pair(Reason.ON_ONLY_MASTER), acknowledged={"OnOnlyMaster.shop.db": "2027-02-01"})

    assert (advise(status), "would not survive" in said(status)) == ([], True)
    assert status_json(status)["replicated_claims"][0]["copy_age_seconds"] == 5  # type: ignore[index]


def test_a_claim_of_another_local_class_is_no_fault() -> None:
    claim, volume = pair(None)
    volume["metadata"]["labels"] = {}
    status = status_of(claim, volume)

    assert "Claim shop/db would not survive its node. The StorageClass replicated" in said(status)
    assert (status.healthy, advise(status)) == (True, [])


def test_copies_and_drills_need_no_replica() -> None:
    retained, volume = pair(None, labels={RETAINED: "true"})
    drill = {"metadata": {"name": "shop", "labels": {DRILL: "shop"}}}

    assert not list(local_claims([retained], [volume], []))
    assert not list(local_claims([pair(None)[0]], [volume], [drill]))


def test_each_note_about_missing_writes_is_advised_and_is_its_own_incident() -> None:
    notes = [pair(Reason.REPLICATED, annotations={MISSING_WRITES: text}) for text in ("Some are.", "Claim x has them.")]

    assert "Claim shop/db: Some are." in said(status_of(*notes[0]))
    assert "needs attention" in said(status_of(*notes[0]))
    assert len({problem.key for problem in problems_among(verdicts(notes, NOW))}) == 2


def test_a_replica_comes_before_a_backup() -> None:
    lost = [LostClaim("shop/db", "host n1 is gone", "it has no backup")]
    disk = [VolumeFinding("n1", "VolumeDiskMissing", "", "", True, "The disk is missing.", "Mount it.")]

    assert advise(status_of(*pair(Reason.WAITING_FOR_NODE), lost_claims=lost))[0].command == GIVE_UP
    assert "delete the claims" not in said(status_of(*pair(Reason.WAITING_FOR_NODE), lost_claims=lost))
    assert "delete the claims" in said(status_of(*pair(Reason.WAITING_FOR_NODE, copied=None), lost_claims=lost))
    assert GIVE_UP in advise(status_of(*pair(Reason.REPLICA_OUTDATED), volume_problems=disk))[0].manual_step


async def test_a_pod_without_the_lease_of_its_claim_gets_no_advice_about_federations() -> None:
    api = MemoryApi()
    record = Record(node="n1", terms=(Term(name="t", namespace="shop", claim="db", node="n1", witness="n2"),))
    metadata = {"name": replicas.NAME, "namespace": replicas.NAMESPACE}
    await api.create(resources.CONFIG_MAPS, {"metadata": metadata, "data": {"pvc-1": record.encode()}})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}]
    spec = {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}], "volumes": volumes}
    pod = await api.create(resources.PODS, {"metadata": {"name": "db-0", "namespace": "shop"}, "spec": spec})
    node = {"metadata": {"name": "n1", "annotations": {PAUSED: f'["{pod["metadata"]["uid"]}"]'}}}
    client: Any = MemoryClient(api)

    text = said(status_of(*pair(Reason.REPLICATED), fenced_pods=await read_fenced_pods(client, [node])))

    assert "These Pods wait for the lease of their claim: shop/db-0." in text
    assert "federat" not in text
