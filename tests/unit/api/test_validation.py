"""Validation errors and their order, from the scenarios in tests/scenarios/api."""

import pathlib
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.defaults import apply_defaults
from cluster.api.validation import validate_create, validate_update
from cluster.machinery.objects import Object, copy_object
from tests.scenario_files import read_yaml

CASES = read_yaml(pathlib.Path(__file__).parents[2] / "scenarios/api/validation.yaml")
IMMUTABLE_CONFIG_MAP = {"metadata": {"name": "c", "namespace": "n"}, "data": {"k": "v"}, "immutable": True}


def change(obj: Any, path: str, value: Any) -> None:
    *parents, last = path.split(".")
    for step in parents:
        obj = obj[int(step)] if isinstance(obj, list) else obj.setdefault(step, {})
    key: int | str = int(last) if isinstance(obj, list) else last
    if value is None:
        del obj[key]
    else:
        obj[key] = value


def changed(case: dict[str, Any]) -> Object:
    obj = copy_object(CASES["good"][case["resource"]])
    for path, value in case["change"].items():
        change(obj, path, value)
    return obj


def completed(name: str, obj: Object) -> Object:
    resource = resources.named(name)
    obj = {"kind": resource.kind, "apiVersion": resource.api_version, **obj}
    apply_defaults(resource, obj)
    return obj


@pytest.mark.parametrize("name", CASES["good"])
def test_valid_object_passes_create_and_no_op_update(name: str) -> None:
    obj = completed(name, copy_object(CASES["good"][name]))
    assert [str(error) for error in validate_create(resources.named(name), obj)] == []
    assert [str(error) for error in validate_update(resources.named(name), copy_object(obj), obj)] == []
    assert [str(error) for error in validate_update(resources.named(name), copy_object(obj), obj, "status")] == []


@pytest.mark.parametrize("case", CASES["bad"], ids=lambda case: case["name"])
def test_invalid_object_is_rejected(case: dict[str, Any]) -> None:
    obj = completed(case["resource"], changed(case))
    assert [str(error) for error in validate_create(resources.named(case["resource"]), obj)] == case["faults"]


@pytest.mark.parametrize("case", CASES["updates"], ids=lambda case: case["name"])
def test_forbidden_update_is_rejected(case: dict[str, Any]) -> None:
    old = completed(case["resource"], copy_object(CASES["good"][case["resource"]]))
    old["metadata"]["uid"] = "one"
    new = copy_object(old)
    for path, value in case["change"].items():
        change(new, path, value)
    assert [str(error) for error in validate_update(resources.named(case["resource"]), new, old)] == case["faults"]


@pytest.mark.parametrize("resource", resources.ALL, ids=lambda resource: f"{resource.qualified}/{resource.version}")
def test_empty_object_of_any_kind_can_be_validated(resource: resources.Resource) -> None:
    obj: Object = {"metadata": {}}
    apply_defaults(resource, obj)
    assert "metadata.name: Required value: name or generateName is required" in [
        str(error) for error in validate_create(resource, obj)
    ]


@pytest.mark.parametrize(
    ("new", "faults"),
    [
        ({**IMMUTABLE_CONFIG_MAP, "data": {"k": "w"}}, ["data: Forbidden: field is immutable when `immutable` is set"]),
        (
            {**IMMUTABLE_CONFIG_MAP, "immutable": False},
            ["immutable: Forbidden: field is immutable when `immutable` is set"],
        ),
        ({**IMMUTABLE_CONFIG_MAP, "metadata": {**IMMUTABLE_CONFIG_MAP["metadata"], "labels": {"a": "b"}}}, []),  # type: ignore[dict-item]
    ],
)
def test_immutable_config_map_rejects_changes(new: Object, faults: list[str]) -> None:
    assert [str(error) for error in validate_update(resources.CONFIG_MAPS, new, IMMUTABLE_CONFIG_MAP)] == faults


def test_finalizer_cannot_be_added_during_deletion() -> None:
    old = {"metadata": {"name": "c", "namespace": "n", "deletionTimestamp": "T", "finalizers": ["a.example/x"]}}
    new = {"metadata": {**old["metadata"], "finalizers": ["a.example/x", "a.example/y"]}}
    fault = (
        "metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, "
        'found new finalizers []string{"a.example/y"}'
    )
    assert [str(error) for error in validate_update(resources.CONFIG_MAPS, new, old)] == [fault, fault]


def test_ephemeral_container_is_added_only_through_subresource() -> None:
    old = completed("pods", copy_object(CASES["good"]["pods"]))
    new = copy_object(old)
    new["spec"]["ephemeralContainers"] = [{"name": "debug", "image": "i:1"}]
    apply_defaults(resources.PODS, new)
    assert validate_update(resources.PODS, new, old, "ephemeralcontainers") == []
    assert [error.field for error in validate_update(resources.PODS, new, old)] == ["spec"]
    assert [error.field for error in validate_update(resources.PODS, old, new, "ephemeralcontainers")] == [
        "spec.ephemeralContainers"
    ]


def test_node_name_is_set_only_through_binding() -> None:
    old = completed("pods", copy_object(CASES["good"]["pods"]))
    new = copy_object(old)
    new["spec"]["nodeName"] = "n1"
    assert validate_update(resources.PODS, new, old, "binding") == []
    assert [error.field for error in validate_update(resources.PODS, new, old)] == ["spec"]


def test_resources_change_only_through_resize() -> None:
    old = completed("pods", copy_object(CASES["good"]["pods"]))
    old["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "2"}}
    new = copy_object(old)
    new["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "1"}}
    assert validate_update(resources.PODS, new, old, "resize") == []
    assert [error.field for error in validate_update(resources.PODS, new, old)] == ["spec"]


def test_counts_in_a_status_are_not_negative() -> None:
    old = completed("deployments.apps", copy_object(CASES["good"]["deployments.apps"]))
    new = {**old, "status": {"replicas": -1}}
    first, *_ = validate_update(resources.DEPLOYMENTS, new, old, "status")
    assert str(first) == "status.replicas: Invalid value: -1: must be greater than or equal to 0"
