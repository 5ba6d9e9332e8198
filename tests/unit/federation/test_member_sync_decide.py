"""The sync decision for one object, given its desired state, live state and last synced state."""

import pytest

from cluster.machinery.objects import Key, Object
from federation.controllers.member_sync.decide import (
    Action,
    Adopt,
    Apply,
    Create,
    Delete,
    DeletionAction,
    Fail,
    Fetch,
    Gone,
    Missing,
    Nothing,
    Release,
    Rendered,
    SyncedState,
    Terminating,
    Vacate,
    Verify,
    Wait,
    decide,
    decide_deletion,
)
from federation.member_copies.copies import ADOPTED, Copy, copy_of, first_difference, owners_of
from federation.placement.assignments import ClusterAssignment, PendingDeletion, cluster_assignment
from federation.placement.plans import Assignment
from federation.placement.rendering.render import with_hash

DEPLOYMENT, NAMESPACE = ("apps", "Deployment"), ("", "Namespace")
TAKEN_OVER = {ADOPTED: "true", "federation.hanse.io/template-uid": "u1"}
BEING_DELETED = "an object of this name is being deleted in the cluster"
PART = ClusterAssignment(Key("default", "deployment.apps-web"), "u1", 3, Assignment("east", 2))


def rendered(**spec: object) -> Rendered:
    metadata = {
        "name": "web",
        "namespace": "default",
        "labels": {"federation.hanse.io/managed": "true"},
        "annotations": {"federation.hanse.io/template-uid": "u1"},
    }
    return Rendered(*with_hash({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}))


WANTED = rendered(replicas=2, template={"spec": {"containers": [{"name": "web", "image": "web:1"}]}})
FIELDS: Object = {
    "f:metadata": {
        "f:labels": {"f:federation.hanse.io/managed": {}},
        "f:annotations": {"f:federation.hanse.io/template-uid": {}, "f:federation.hanse.io/applied": {}},
    },
    "f:spec": {
        "f:replicas": {},
        "f:template": {
            "f:spec": {"f:containers": {'k:{"name":"web"}': {".": {}, "f:name": {}, "f:image": {}}}},
        },
    },
}


def live(wanted: Rendered = WANTED, *, fields: Object = FIELDS, **metadata: object) -> Object:
    entry = {"manager": "federation", "operation": "Apply", "fieldsV1": fields}
    known = {**wanted.obj["metadata"], "uid": "c1", "resourceVersion": "7", "managedFields": [entry], **metadata}
    return {**wanted.obj, "metadata": known}


def known(**metadata: object) -> Copy:
    return copy_of(live(**metadata))  # type: ignore[arg-type]


def settled(copy: Copy, hash_: str = WANTED.hash) -> SyncedState:
    return SyncedState(copy.uid, hash_, copy.fingerprint)


@pytest.mark.parametrize(
    ("part", "wanted", "found", "remembered", "action"),
    [
        (PART, WANTED, Missing.UNSEEN, None, Fetch()),
        (PART, WANTED, Missing.ABSENT, None, Create()),
        (PART, WANTED, known(), None, Nothing()),
        (PART, WANTED, known(), settled(known()), Nothing()),
        (PART, rendered(replicas=3), known(), settled(known()), Apply()),
        (PART, rendered(replicas=3), known(), None, Apply()),
        (PART, WANTED, known(labels={}), None, Adopt(overwrite=False)),
        (PART, WANTED, known(deletionTimestamp="2026-01-01T00:00:00Z"), None, Wait(BEING_DELETED)),
        (PART, Rendered({}, "", "rule 1: no such path"), known(), None, Fail("rule 1: no such path")),
        (PART, None, known(), None, Wait()),
    ],
)
def test_decision(
    part: ClusterAssignment,
    wanted: Rendered | None,
    found: Copy | Missing,
    remembered: SyncedState | None,
    action: Action,
) -> None:
    assert decide(part, wanted, found, remembered) == action


def test_field_taken_by_another_manager_is_drift_after_a_write_and_verified_after_a_restart() -> None:
    taken = {**FIELDS, "f:spec": {"f:template": FIELDS["f:spec"]["f:template"]}}
    changed = copy_of({**live(fields=taken), "spec": {**WANTED.obj["spec"], "replicas": 9}})
    assert decide(PART, WANTED, changed, settled(known())) == Apply(drift=True)
    assert decide(PART, WANTED, changed, None) == Verify("spec.replicas")


def test_fields_added_by_the_member_are_not_drift() -> None:
    sidecar = live()
    containers = [*WANTED.obj["spec"]["template"]["spec"]["containers"], {"name": "proxy", "image": "proxy:1"}]
    sidecar["spec"] = {**WANTED.obj["spec"], "paused": True, "template": {"spec": {"containers": containers}}}
    sidecar["status"] = {"replicas": 1}
    assert decide(PART, WANTED, copy_of(sidecar), settled(known())) == Nothing()
    assert decide(PART, WANTED, copy_of(sidecar), None) == Nothing()


def test_differently_formatted_value_is_verified_by_the_server() -> None:
    wanted = rendered(replicas=2, quota="1000m")
    fields = {**FIELDS, "f:spec": {"f:replicas": {}, "f:quota": {}}}
    found = live(wanted, fields=fields)
    found["spec"] = {"replicas": 2, "quota": "1"}
    assert first_difference(wanted.obj, found) == "spec.quota"
    assert decide(PART, wanted, copy_of(found), None) == Verify("spec.quota")


def test_nothing_is_applied_until_the_templates_tombstone_is_removed() -> None:
    part = ClusterAssignment(PART.home, "u1", 3, PART.assignment, tombstones=(PendingDeletion("u1"),))
    assert decide(part, WANTED, Missing.ABSENT, None) == Wait()
    other = ClusterAssignment(PART.home, "u1", 3, PART.assignment, tombstones=(PendingDeletion("u0"),))
    assert decide(other, WANTED, Missing.ABSENT, None) == Create()


@pytest.mark.parametrize(
    ("tombstone", "found", "kind", "ending"),
    [
        (PendingDeletion("u1"), Missing.UNSEEN, DEPLOYMENT, Fetch()),
        (PendingDeletion("u1"), Missing.ABSENT, DEPLOYMENT, Gone()),
        (PendingDeletion("u1"), known(), DEPLOYMENT, Delete("c1", "Background")),
        (PendingDeletion("u1", "Foreground"), known(), DEPLOYMENT, Delete("c1", "Foreground")),
        (PendingDeletion("u0"), known(), DEPLOYMENT, Gone()),
        (PendingDeletion("u1"), known(labels={}), DEPLOYMENT, Gone()),
        (PendingDeletion("u1", "Orphan"), known(), DEPLOYMENT, Release()),
        (PendingDeletion("u1"), known(deletionTimestamp="2026-01-01T00:00:00Z"), DEPLOYMENT, Terminating()),
        (PendingDeletion("u1", why="Missing"), known(annotations=TAKEN_OVER), NAMESPACE, Release()),
        (PendingDeletion("u1", why="Evicted"), known(annotations=TAKEN_OVER), NAMESPACE, Release(may_return=True)),
        (PendingDeletion("u1", why="Deleted"), known(annotations=TAKEN_OVER), NAMESPACE, Vacate()),
        (PendingDeletion("u1/retained", why="Deleted"), known(labels={}), NAMESPACE, Vacate()),
        (PendingDeletion("u0/retained", why="Deleted"), known(labels={}), NAMESPACE, Gone()),
    ],
)
def test_deletion_decision(
    tombstone: PendingDeletion, found: Copy | Missing, kind: tuple[str, str], ending: DeletionAction
) -> None:
    assert decide_deletion(tombstone, found, kind) == ending


def test_manager_that_took_a_field_is_named() -> None:
    found = live()
    foreign = {"manager": "kubectl-edit", "operation": "Update", "fieldsV1": {"f:spec": {"f:replicas": {}}}}
    found["metadata"]["managedFields"].append(foreign)
    assert owners_of(found, "spec.replicas") == "kubectl-edit"
    assert owners_of(found, "spec.paused") == ""


def test_a_placement_is_read_for_one_cluster() -> None:
    spec = {
        "template": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "u2", "generation": 4},
        "conflictResolution": "Overwrite",
        "clusters": [{"name": "east", "replicas": 2}, {"name": "west"}],
        "tombstones": [{"cluster": "west", "uid": "u1", "why": "NotSelected"}],
    }
    placement = {"metadata": {"namespace": "default", "name": "deployment.apps-web"}, "spec": spec}
    assert cluster_assignment(placement, "east") == ClusterAssignment(
        PART.home, "u2", 4, Assignment("east", 2), overwrite=True
    )
    assert cluster_assignment(placement, "west").tombstones == (PendingDeletion("u1", why="NotSelected"),)
    assert cluster_assignment(placement, "north").empty
