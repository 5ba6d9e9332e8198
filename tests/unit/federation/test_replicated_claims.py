"""What the federation reads from, and leaves out of, a member's replicated claims."""

import datetime as dt

import pytest
from msgspec.structs import replace

from cluster.api.storage.classes import STORAGE_CLASSES, local_class
from cluster.api.storage.replicas import CONDITION, Reason, Record, Term
from cluster.client.rest import ApiClient
from cluster.data.applications.inventory import Claim
from cluster.data.backups.history.lines import Backup, Consistency
from cluster.data.backups.history.repeats import fingerprint_of
from federation.controllers.member_sync.writes import _as_claim_exists
from federation.member_copies.copies import copy_of
from federation.member_copies.member_api import MemberApi
from tests.fakes.fake_member import FakeMember

TERM = Term(name="term", namespace="shop", claim="data", node="a", witness="b")
RECORD = Record(node="a", replica="b", terms=(TERM,))


def claim(reason=Reason.REPLICATED, time="2027-01-01T00:00:00Z"):
    status = {"phase": "Bound", "conditions": [{"type": CONDITION, "reason": reason.value, "lastProbeTime": time}]}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "status": status}


@pytest.mark.parametrize(
    ("record", "reason", "expected"),
    [
        pytest.param(RECORD, Reason.REPLICATED, True, id="the member has not noticed"),
        pytest.param(RECORD, Reason.PROMOTING, True, id="it promotes"),
        pytest.param(Record(node="b"), Reason.WAITING_FOR_NODE, True, id="it has promoted"),
        pytest.param(RECORD, Reason.WAITING_FOR_NODE, False, id="it waits"),
        pytest.param(replace(RECORD, is_held=True), Reason.PROMOTING, False, id="held"),
        pytest.param(replace(RECORD, terms=()), Reason.REPLICA_ON_ONLY_MASTER, False, id="no term"),
        pytest.param(replace(RECORD, replica=""), Reason.FIRST_COPY, False, id="no replica"),
        pytest.param(None, Reason.REPLICATED, False, id="no record"),
    ],
)
def test_only_a_member_that_can_promote_is_waited_for(record, reason, expected):
    assert Claim(claim(reason), "a", (), record).outlasts("a") is expected


@pytest.mark.parametrize("named", [{}, {"storageClassName": "local"}, {"storageClassName": "instant"}])
@pytest.mark.parametrize(
    ("present", "is_kept"), [("replicated", True), ("mirrored", True), ("plain", False), ("foreign", False)]
)
async def test_the_template_of_a_claim_that_was_converted_in_its_member_does_not_change_the_class(
    named, present, is_kept
):
    live = claim() | {"spec": {"storageClassName": present}}
    async with FakeMember() as member, ApiClient(member.config) as client:
        member.put(STORAGE_CLASSES, local_class("mirrored", backing="btrfs", replicated="true"))
        member.put(STORAGE_CLASSES, local_class("plain"))
        member.put(STORAGE_CLASSES, local_class("foreign", backing="btrfs") | {"provisioner": "csi.example.com"})
        applied = await _as_claim_exists(MemberApi("east", client), claim() | {"spec": named}, live)

    assert applied["spec"] == (live["spec"] if is_kept else named)


def test_the_age_of_a_replica_is_neither_reported_nor_a_reason_for_a_new_backup():
    assert copy_of(claim()).status_object() == {"phase": "Bound"}
    backup = Backup(
        name="first", time=dt.datetime(2027, 1, 1, tzinfo=dt.UTC), consistency=Consistency.INSTANT, origin=""
    )
    claims = claim(), claim(time="2027-01-01T00:00:15Z")
    assert len({fingerprint_of(backup, [each], {"data": "files"}) for each in claims}) == 1
