"""
Applies the result of a mutation to an object: merges an apply configuration or applies a JSON patch.

Pure functions. Source: k8s.io/apiserver, pkg/admission/plugin/policy/mutating/patch (smd.go, json_patch.go).
"""

import base64
from collections.abc import Iterator
from typing import Any

from cluster.api.cel import times
from cluster.api.cel.schema_types import unescaped
from cluster.api.cel.values import Duration, Struct, Timestamp, type_name
from cluster.api.resources import Resource
from cluster.apiserver import rules
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.patches import json_patch
from cluster.machinery.server_side_apply import typed_merge
from cluster.machinery.shapes import Shape
from cluster.machinery.status_errors import ApiError


class PatchError(Exception):
    """The mutation cannot be applied. The message is upstream's."""


def patched(resource: Resource, obj: Object, patch_type: str, value: Any, *, has_schema: bool) -> Object:
    """
    Return the mutated object in canonical form, without modifying `obj`.

    Args:
        resource: The object's resource.
        obj: The object in the version that the policy matched.
        patch_type: `ApplyConfiguration` or `JSONPatch`.
        value: The result of the expression.
        has_schema: Whether the object has the resource's schema, rather than being the body of a subresource.

    Raises:
        PatchError: The value has the wrong type or cannot be applied to the object.
    """
    applied = patch_type == "ApplyConfiguration"
    changed = _apply_configuration(resource, obj, value) if applied else _json_patched(obj, value)
    if not has_schema or json_equal(changed, obj):
        return changed
    changed = copy_object(changed)
    try:
        errors = rules.normalize(resource, changed)
    except ApiError as error:
        raise PatchError(f"error applying patch: {error.message}") from None
    if errors:
        raise PatchError(f"error applying patch: {', '.join(errors)}")
    rules.apply_defaults(resource, changed)
    return changed


def _apply_configuration(resource: Resource, obj: Object, value: Any) -> Object:
    if not isinstance(value, Struct) or value.name != "Object":
        raise PatchError(f"unsupported return type from ApplyConfiguration expression: {type_name(value)}")
    _check_names(value, "Object")
    configuration = {**to_json_value(value), "apiVersion": resource.api_version, "kind": resource.kind}
    if atomic := list(_atomic_parts(resource.shape, configuration, "")):
        listed = ", ".join(atomic)
        raise PatchError(
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: " + listed
        )
    return typed_merge.merge(resource.shape, obj, configuration)


def _check_names(value: Any, expected: str) -> None:
    """Check that each struct's type name matches its position, e.g. `Object.spec` at `spec`."""
    if isinstance(value, list):
        for item in value:
            _check_names(item, expected)
    elif isinstance(value, Struct):
        if value.name != expected:
            raise PatchError(
                f'type mismatch: unexpected type name "{value.name}", expected "{expected}", '
                "which matches field name path from root Object type"
            )
        for name, part in value.fields.items():
            _check_names(part, f"{expected}.{name}")


def _atomic_parts(shape: Shape, value: Any, path: str) -> Iterator[str]:
    """
    Yield the paths of atomic lists, maps and structs in the value.

    These are rejected because setting a few of their fields would unintentionally remove all others.
    """
    if isinstance(value, dict):
        if path and shape.atomic:
            yield path
        if shape.kind == "object":
            for name, part in value.items():
                yield from _atomic_parts(shape.child(name), part, f"{path}.{name}")
    elif isinstance(value, list):
        if shape.kind == "list" and shape.atomic:
            yield path
        for index, part in enumerate(value):
            yield from _atomic_parts(shape.element, part, f"{path}[{index}]")


def _json_patched(obj: Object, value: Any) -> Object:
    if not isinstance(value, list):
        raise PatchError("type mismatch: JSONPatchType.expression should evaluate to array")
    operations = []
    for element in value:
        if not isinstance(element, Struct) or element.name != "JSONPatch":
            raise PatchError(
                "type mismatch: JSONPatchType.expression should evaluate to array of JSONPatch, "
                f"got element of {type_name(element)}"
            )
        if isinstance(part := element.fields.get("value"), Struct):
            _check_names(part, part.name)
        operations.append({key: to_json_value(part) for key, part in element.fields.items() if key != "from" or part})
    done: Object = obj
    for at, operation in enumerate(operations):
        try:
            done = json_patch.apply(done, [operation])
        except ApiError as error:
            if operation.get("op") == "test":
                return obj  # a failed test means that the patch does not apply to this object
            shown = f"operation {at} ({operation.get('op')} {operation.get('path')})"
            raise PatchError(f"JSONPath: {shown} does not apply: {error.message}") from None
    return done


def to_json_value(value: Any) -> Any:
    """Convert a CEL value to a JSON value. Raises PatchError."""
    if isinstance(value, Struct):
        return {unescaped(name): to_json_value(part) for name, part in value.fields.items()}
    if isinstance(value, dict):
        return {str(key): to_json_value(part) for key, part in value.items()}
    if isinstance(value, list):
        return [to_json_value(part) for part in value]
    if value is None or isinstance(value, (bool, str, float)):
        return value
    if isinstance(value, int):
        return int(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, Timestamp):
        return times.timestamp_text(value)
    if isinstance(value, Duration):
        return times.duration_text(value)
    raise PatchError(f"a value of type {type_name(value)} could not marshal to JSON")
