"""Claim-to-volume matching, based on upstream's pkg/controller/volume/persistentvolume/index_test.go."""

from typing import Any

import pytest

from cluster.api.storage import annotations
from cluster.api.storage.claims import class_of_claim, has_chosen_class, is_fully_bound, requested_bytes
from cluster.api.storage.classes import binds_late, default_class
from cluster.api.storage.matching import (
    by_access_modes,
    find_matching_volume,
    is_claimed_by,
    volume_mismatch,
    volume_reaches_node,
)
from cluster.machinery.objects import Object


def claim(size: str = "5Gi", **spec: Any) -> Object:
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **spec}
    return {"metadata": {"namespace": "shop", "name": "data", "uid": "u1"}, "spec": claim_spec}


def volume(name: str, size: str = "10Gi", *, phase: str = "Available", **spec: Any) -> Object:
    offered = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, **spec}
    return {"metadata": {"name": name, "labels": {"disk": name}}, "spec": offered, "status": {"phase": phase}}


def held_by(name: str = "data", uid: str = "u1", namespace: str = "shop") -> Object:
    return {"claimRef": {"namespace": namespace, "name": name, **({"uid": uid} if uid else {})}}


def on_host(name: str) -> Object:
    expression = {"key": "kubernetes.io/hostname", "operator": "In", "values": [name]}
    return {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}}


def found(claim_object: Object, *volumes: Object, **how: Any) -> str | None:
    chosen = find_matching_volume(claim_object, volumes, **how)
    return None if chosen is None else str(chosen["metadata"]["name"])


def test_the_smallest_free_volume_that_fits_is_chosen() -> None:
    assert found(claim(), volume("large", "50Gi"), volume("fits", "6Gi"), volume("small", "1Gi")) == "fits"
    assert found(claim(), volume("large", "50Gi"), volume("fits", "6Gi"), excluded={"fits"}) == "large"
    assert found(claim("60Gi"), volume("large", "50Gi")) is None


@pytest.mark.parametrize(
    ("wanted", "offered"),
    [
        (claim(), volume("v", phase="Released")),
        (claim(), volume("v", phase="Pending")),
        (claim(), volume("v", storageClassName="fast")),
        (claim(storageClassName="slow"), volume("v", storageClassName="fast")),
        (claim(volumeMode="Block"), volume("v")),
        (claim(volumeAttributesClassName="gold"), volume("v")),
        (claim(selector={"matchLabels": {"disk": "other"}}), volume("v")),
        (claim(), volume("v", **held_by("other"))),
        (claim(), volume("v", **held_by(uid="another life"))),
        (claim(), volume("v", **held_by(namespace="bank"))),
    ],
)
def test_mismatching_volume_is_not_chosen(wanted: Object, offered: Object) -> None:
    assert found(wanted, offered) is None


def test_prebound_volume_wins_regardless_of_class_and_phase() -> None:
    kept = volume("kept", "100Gi", phase="Pending", storageClassName="fast", **held_by(uid=""))
    assert found(claim(), volume("smaller", "5Gi"), kept) == "kept"
    assert found(claim(), volume("free"), late_binding=True) is None
    assert found(claim(), volume("free"), kept, late_binding=True) == "kept"
    going = {**kept, "metadata": {**kept["metadata"], "deletionTimestamp": "2026-01-01T00:00:00Z"}}
    assert found(claim(), going) is None
    assert found(claim("200Gi"), kept) is None


def test_only_volumes_reachable_from_node_match() -> None:
    here, existing = volume("here", "20Gi", **on_host("n1")), volume("there", "6Gi", **on_host("n2"))
    n1 = {"kubernetes.io/hostname": "n1"}
    assert found(claim(), here, existing, node_labels=n1) == "here"
    assert found(claim(accessModes=["ReadWriteMany"]), here, node_labels=n1) is None
    elsewhere = volume("kept", **held_by(), **on_host("n2"))
    assert found(claim(), here, elsewhere, node_labels=n1) is None, "its own volume is out of reach: no other one"
    assert volume_reaches_node(volume("anywhere"), {})


def test_volumes_with_fewest_access_modes_come_first() -> None:
    many = volume("many", accessModes=["ReadWriteMany", "ReadWriteOnce"])
    groups = by_access_modes(claim(), [many, volume("once"), volume("reads", accessModes=["ReadOnlyMany"])])
    assert [[v["metadata"]["name"] for v in group] for group in groups] == [["once"], ["many"]]


@pytest.mark.parametrize(
    ("wanted", "offered", "why"),
    [
        (claim(), volume("v"), ""),
        (claim("20Gi"), volume("v"), "requested PV is too small"),
        (claim(), volume("v", storageClassName="fast"), "storageClassName does not match"),
        (claim(volumeMode="Block"), volume("v"), "incompatible volumeMode"),
        (claim(accessModes=["ReadWriteMany"]), volume("v"), "incompatible accessMode"),
        (claim(volumeAttributesClassName="gold"), volume("v"), "volumeAttributesClassName does not match"),
    ],
)
def test_volume_mismatch_messages(wanted: Object, offered: Object, why: str) -> None:
    assert volume_mismatch(offered, wanted) == why


def test_claim_ref_matches_by_name_and_optional_uid() -> None:
    assert is_claimed_by(volume("v", **held_by()), claim())
    assert is_claimed_by(volume("v", **held_by(uid="")), claim())
    assert not is_claimed_by(volume("v", **held_by(uid="u2")), claim())
    assert not is_claimed_by(volume("v"), claim())


def test_beta_class_annotation_overrides_field() -> None:
    noted = claim(storageClassName="field")
    noted["metadata"]["annotations"] = {annotations.STORAGE_CLASS: ""}
    assert (class_of_claim(noted), has_chosen_class(noted)) == ("", True)
    assert (class_of_claim(claim()), has_chosen_class(claim())) == ("", False)
    assert has_chosen_class(claim(storageClassName=""))


def test_a_claim_is_bound_once_its_binding_is_completed() -> None:
    bound = claim(volumeName="v")
    assert not is_fully_bound(bound)
    bound["metadata"]["annotations"] = {annotations.BIND_COMPLETED: "yes"}
    assert is_fully_bound(bound)
    assert requested_bytes(bound) == 5 * 2**30


def test_newest_default_class_wins() -> None:
    def named(name: str, made: str, default: str = "true") -> Object:
        noted = {annotations.DEFAULT_CLASS: default}
        return {"metadata": {"name": name, "creationTimestamp": made, "annotations": noted}}

    old, b, a = (
        named("old", "2026-01-01T00:00:00Z"),
        named("b", "2026-02-01T00:00:00Z"),
        named("a", "2026-02-01T00:00:00Z"),
    )
    chosen = default_class([old, b, a, named("other", "2027-01-01T00:00:00Z", "false")])
    assert chosen is a
    assert default_class([]) is None
    assert binds_late({"volumeBindingMode": "WaitForFirstConsumer"})
    assert not binds_late(None)
