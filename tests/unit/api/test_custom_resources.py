"""Validation and warnings for custom resources."""

from cluster.api.custom_resource import CustomResource
from cluster.api.warnings import warnings_of

SCHEMA = {
    "type": "object",
    "properties": {
        "spec": {
            "type": "object",
            "required": ["name"],
            "properties": {"hosts": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}}},
        },
        "status": {"type": "object", "properties": {"phase": {"type": "string", "enum": ["Ready"]}}},
    },
}
SHIPS = CustomResource("g.example.com", "v1", "ships", "Ship", namespaced=True, schema=SCHEMA)


def test_status_update_validates_only_status() -> None:
    old = {"spec": {}, "status": {"phase": "Ready"}}

    assert not SHIPS.validation_errors({**old, "status": {"phase": "Ready"}}, old, "status")
    [fault] = SHIPS.validation_errors({**old, "status": {"phase": "Lost"}}, old, "status")
    assert fault.field == "status.phase"


def test_stored_duplicate_set_items_are_tolerated() -> None:
    wrong = {"spec": {"name": "a", "hosts": ["x", "x"]}}

    assert not SHIPS.validation_errors({**wrong, "status": {"phase": "Ready"}}, wrong)
    assert SHIPS.validation_errors(wrong, {"spec": {"name": "a"}})


def test_new_unqualified_finalizers_get_warnings() -> None:
    obj = {"metadata": {"finalizers": ["plain", "a.example.com", "a.example.com/b", "foregroundDeletion"]}}

    assert len(warnings_of(SHIPS, obj)) == 2
    assert not warnings_of(SHIPS, obj, obj)
