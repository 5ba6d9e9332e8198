"""Scenarios for values that are equal in Python but not in JSON, such as 1 and true, in custom resources."""

import json
from typing import Any

from tests.compare.api.exchanges import Request, request
from tests.compare.api.queries import APPLY, MERGE, Scenarios

ALL_VALUES = "/apis/example.test/v1/values"
_VALUES = "/apis/example.test/v1/namespaces/@/values"
_FREE = {"x-kubernetes-preserve-unknown-fields": True}
_ATOMIC = {"type": "object", "x-kubernetes-map-type": "atomic", **_FREE}
_FIXED = {"x-kubernetes-validations": [{"rule": "self == oldSelf"}]}
_SHORT = {"type": "string", "maxLength": 5}
_SPEC = {
    "free": _FREE,
    "atomic": _ATOMIC,
    "enum": {**_FREE, "enum": [1, False, {"a": 0}, [True], 2.5]},
    "set": {"type": "array", "x-kubernetes-list-type": "set", "items": _FREE},
    "objectSet": {"type": "array", "x-kubernetes-list-type": "set", "items": _ATOMIC},
    "map": {
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["key"],
        "items": {"type": "object", "required": ["key"], "properties": {"key": _FREE, "value": _FREE}},
    },
    "fixed": {
        "type": "object",
        "properties": {"a": {"x-kubernetes-int-or-string": True}},
        **_FIXED,
        **_FREE,
    },
    "fixedSet": {"type": "array", "x-kubernetes-list-type": "set", "items": _SHORT, "maxItems": 5, **_FIXED},
    "fixedMap": {
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["key"],
        "items": {"type": "object", "required": ["key"], "properties": {"key": _SHORT, "value": _SHORT}},
        "maxItems": 5,
        **_FIXED,
    },
    "integer": {"type": "integer"},
    "number": {"type": "number"},
    "boolean": {"type": "boolean"},
}
_SCHEMA = {"type": "object", "properties": {"spec": {"type": "object", "properties": _SPEC}, "status": _FREE}}
_VERSION = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}}
DEFINITION = request(
    "POST",
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    {
        "metadata": {"name": "values.example.test"},
        "spec": {
            "group": "example.test",
            "scope": "Namespaced",
            "names": {"plural": "values", "kind": "Value"},
            "versions": [{**_VERSION, "schema": {"openAPIV3Schema": _SCHEMA}}],
        },
    },
)
_PAIRS = ((0, False), (True, 1), (1, 1.0), (1.0, True), ({"a": 1, "b": True}, {"a": True, "b": 1}), ([0], [False]))
_READ = request("GET", f"{_VALUES}/v")


def _value(spec: Any) -> dict[str, Any]:
    return {"apiVersion": "example.test/v1", "kind": "Value", "metadata": {"name": "v"}, "spec": spec}


def _create(spec: Any) -> Request:
    return request("POST", f"{_VALUES}?fieldManager=creator", _value(spec))


def _apply(manager: str, spec: Any) -> Request:
    return request("PATCH", f"{_VALUES}/v?fieldManager={manager}", _value(spec), media=APPLY)


def _merge(document: Any, subresource: str = "") -> Request:
    return request("PATCH", f"{_VALUES}/v{subresource}?fieldManager=patcher", document, media=MERGE)


def _test(path: str, value: Any) -> Request:
    steps = [{"op": "test", "path": path, "value": value}]
    return request("PATCH", f"{_VALUES}/v", steps, media="application/json-patch+json", observe="status")


def scenarios() -> Scenarios:
    for old, new in _PAIRS:
        for name, requests in _changes(old, new):
            yield f"json/{name} {json.dumps(old)} to {json.dumps(new)}", requests
    for value in (1, True, 1.0, 0, False, {"a": 0}, {"a": False}, [True], [1], 2.5):
        yield f"json/enum {json.dumps(value)}", [_create({"enum": value})]
    for field, old, new in (("integer", 1, True), ("number", 0, False), ("boolean", True, 1), ("enum", 1, True)):
        yield f"json/ratcheting {field}", [_create({field: old}), _merge({"spec": {field: new}}), _READ]
    first, second = {"key": "a", "value": "1"}, {"key": "b"}
    for field, old, new in (
        ("fixedSet", ["a", "b"], ["b", "c"]),
        ("fixedMap", [first, second], [second, {"key": "a"}]),
    ):
        changes = [_merge({"spec": {field: value}}) for value in (old[::-1], new)]
        yield f"json/reorder {field}", [_create({field: old}), *changes]
    for field in ("integer", "number", "free"):
        for number in ("1.0", "1e3", "-0", "1.5", "9223372036854775807", "9223372036854775808", "1e400"):
            document = json.dumps(_value({field: "NUMBER"})).replace('"NUMBER"', number)
            yield f"json/{field} {number}", [request("POST", _VALUES, document)]


def _changes(old: Any, new: Any) -> Scenarios:
    for field in ("free", "atomic", "fixed"):
        before, after = {field: {"x": old}}, {field: {"x": new}}
        yield f"merge {field}", [_create(before), _merge({"spec": after}), _READ]
        yield f"apply {field}", [_apply("first", before), _apply("second", after), _apply("first", after), _READ]
    statuses = [_merge({"status": {"x": value}}, "/status") for value in (old, new)]
    yield "status", [_create({}), *statuses, _READ]
    yield "test", [_create({"free": old}), _test("/spec/free", new), _test("/spec", {"free": new})]
    yield "object set", [_create({"objectSet": [{"x": old}, {"x": new}]})]
    if not isinstance(old, dict | list):
        yield "set", [_create({"set": [old, new]})]
        yield "apply set", [_apply("first", {"set": [old]}), _apply("second", {"set": [new]}), _apply("first", {})]
        yield "map", [_create({"map": [{"key": old}, {"key": new}]})]
        first, second = {"map": [{"key": old, "value": 1}]}, {"map": [{"key": new, "value": 2}]}
        yield "apply map", [_apply("first", first), _apply("second", second), _apply("first", {})]
