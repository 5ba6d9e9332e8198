"""Which claims a restore sets aside although it does not need their names."""

import pytest

from cluster.data.applications.changes.claims import former_name, retained_copy
from cluster.data.applications.changes.session import Session
from cluster.data.applications.contents import ClaimSet
from cluster.data.applications.inventory import is_ordinary
from cluster.data.applications.objects import cleaned
from cluster.data.applications.operated_claims import OWNER, custom_owner, recorded_owner, stale_claims
from cluster.data.kinds import EXCLUDE, MANAGED, RETAINED
from cluster.machinery.objects import name_of
from cluster.machinery.patches import merge_patch
from federation.membership.retention.marks import detach_patch


def claim(name, owner="db", labels=(), **annotations):
    reference = {"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": owner, "controller": True}
    metadata = {"name": name, "namespace": "shop", "uid": "12345678", "ownerReferences": [reference] * bool(owner)}
    metadata |= {"labels": {"cluster": owner or "db", **dict(labels)}, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": name}}


def detached(obj):
    return merge_patch.apply(obj, detach_patch(obj, "it has left", []))


POINT = [claim("db-4"), claim("db-4-wal"), claim("data-queue-0", "")]
OLD = claim("db-1")
CASES = {
    "owned": (claim("db-xk2p"), True),
    "retained": (detached(claim("db-xk2p")), True),
    "left by an abandoned restore": (cleaned(claim("db-xk2p"), "shop"), True),
    "retained by 0.4.0": (claim("db-1-wal", "", {RETAINED: "true", "role": "primary"}), True),
    "of an operator's StatefulSet": (claim("data-queue-1", ""), True),
    "in the point": (claim("db-4"), False),
    "of another resource": (detached(claim("db-1", "other")), False),
    "with a similar name": (claim("data-queue-1", "", {"team": "other"}), False),
    "excluded": (claim("db-1", labels={EXCLUDE: "true"}), False),
    "federated": (claim("db-1", labels={MANAGED: "true"}), False),
    "already set aside": (retained_copy(detached(OLD), former_name(OLD), "it is stale"), False),
    "invalid annotation": (claim("files", "", **{OWNER: "[1"}), False),
}


@pytest.mark.parametrize("point", [POINT, [cleaned(each, "shop") for each in POINT]], ids=["backup", "copy"])
@pytest.mark.parametrize("case", CASES)
def test_a_whole_restore(case, point):
    present, is_stale = CASES[case]
    assert stale_claims([present], point, ClaimSet()) == [present] * is_stale


@pytest.mark.parametrize(
    ("chosen", "used", "expected"),
    [
        (("db-4",), (), []),
        (("data-queue-0",), (), []),
        (("db-4", "db-4-wal"), (), ["db-1"]),
        ((), ("db-1", "data-queue-1"), ["db-1"]),
    ],
)
def test_a_partial_restore_and_another_applications_pod_keep_claims(chosen, used, expected):
    stale = stale_claims([OLD, claim("data-queue-1", "")], POINT, ClaimSet(chosen), used)
    assert list(map(name_of, stale)) == expected


def test_the_clone_of_a_running_backup_is_not_taken_for_an_operators_claim():
    metadata = Session(None, {"metadata": {"namespace": "shop", "name": "hanse-backup", "uid": "1"}}).metadata()
    assert is_ordinary(OLD)
    assert not is_ordinary({"metadata": {**metadata, "name": "hanse-backup-x7k2p"}})


def test_a_reference_that_was_removed_does_not_come_back():
    copy = cleaned(OLD, "shop")
    assert recorded_owner(copy).controller
    assert not custom_owner(copy).controller
    assert not recorded_owner(cleaned(copy, "shop")).controller
