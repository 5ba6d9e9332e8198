"""
Validate an applied configuration against its kind's schema.

Unlike other request bodies it is not decoded into Go types, so unknown fields are rejected in every field validation
mode. Source: structured-merge-diff, typed (validate.go); apimachinery, managedfields (structuredmerge.go).
"""

from typing import Any

from cluster.machinery.field_errors import quoted
from cluster.machinery.go_compat.go_printing import format_go_value
from cluster.machinery.memo import KIB, Memo, content_key
from cluster.machinery.objects import Object
from cluster.machinery.server_side_apply import field_sets
from cluster.machinery.shapes import Shape, Shaped
from cluster.machinery.status_errors import ApiError

_typed_specs: Memo[bytes | None, bool] = Memo("well_typed_pod_specs", 512 * KIB)


def require_typed(resource: Shaped, applied: Object) -> None:
    """Raise an ApiError that lists every schema violation (500 without a reason, as upstream)."""
    errors: list[str] = []
    _check(resource.shape, applied, "", errors)
    if errors:
        listed = errors[0] if len(errors) == 1 else "errors:" + "".join(f"\n  {error}" for error in errors)
        raise ApiError(
            f"failed to create typed patch object ({_describe_object(resource, applied)}): {listed}", reason=""
        )


def untyped_live(resource: Shaped, live: Object, error: field_sets.UnkeyedItemError) -> ApiError:
    """Return the error for applying to a live object that has a keyed list item without a key."""
    errors: list[str] = []
    _check(resource.shape, live, "", errors)
    fault = next((fault for fault in errors if str(error) in fault), str(error))
    message = f"failed to convert new object ({_describe_object(resource, live)}) to smd typed: {fault}"
    return ApiError(f"failed to create manager for existing fields: {message}", reason="")


def _describe_object(resource: Shaped, obj: Object) -> str:
    metadata = obj.get("metadata") if isinstance(obj.get("metadata"), dict) else {}
    key = f"{(metadata or {}).get('namespace') or ''}/{(metadata or {}).get('name') or ''}"
    group = resource.api_version if "/" in resource.api_version else f"/{resource.api_version}"
    return f"{key}; {group}, Kind={resource.kind}"


def _check(shape: Shape, value: Any, path: str, errors: list[str]) -> None:
    if value is None or (shape.lenient and shape.schema.get("nullable")):
        return  # apply does not type-check nullable CRD fields
    match shape.kind:
        case "object" | "map":
            if not isinstance(value, dict):
                errors.append(f"{path}: expected map, got {_format_value(value)}")
                return
            key, reported = content_key(value) if shape.repeats else None, len(errors)
            if key is None or not _typed_specs.get(key):
                _check_fields(shape, value, path, errors)
                if key is not None and len(errors) == reported:
                    _typed_specs.put(key, True)
        case "list":
            _check_list(shape, value, path, errors)
        case "string" | "time" | "micro-time" | "bytes":
            if not isinstance(value, str):
                errors.append(
                    f"{path}: expected string, got &value.valueUnstructured{{Value:{_format_go_value(value)}}}"
                )
        case "integer" | "number":
            if isinstance(value, bool) or not isinstance(value, (int, float)):
                errors.append(f"{path}: expected numeric (int or float), got {_go_type(value)}")
        case "boolean":
            if not isinstance(value, bool):
                errors.append(f"{path}: expected boolean, got {_format_value(value)}")
        case _:
            pass


def _check_fields(shape: Shape, value: Object, path: str, errors: list[str]) -> None:
    fields = shape.fields if shape.kind == "object" else None
    for name, child in value.items():
        if fields is not None and name not in fields:
            if not shape.preserves:
                errors.append(f"{path}.{name}: field not declared in schema")
            continue
        below = shape.element if fields is None else fields[name].shape
        if type(child) is not below.plain_type:
            _check(below, child, f"{path}.{name}", errors)


def _check_list(shape: Shape, value: Any, path: str, errors: list[str]) -> None:
    if not isinstance(value, list):
        got = f"&{{{format_go_value(value)}}}" if isinstance(value, dict) else _format_value(value)
        errors.append(f"{path}: expected list, got {got}")
        return
    seen: set[str] = set()
    for index, item in enumerate(value):
        key = f"i:{index}"
        if not shape.atomic:
            try:
                key = field_sets.item_key(shape, item)
            except ValueError as error:
                errors.append(f"{path}: element {index}: {error}")
                continue
            if key in seen:
                errors.append(f"{path}: duplicate entries for key {field_sets.format_key(key)}")
            seen.add(key)
        below: list[str] = []
        _check(shape.element, item, "", below)  # formatting the item's path is slow, so do it only for errors
        if below:
            location = path + field_sets.format_key(key)
            errors += [location + error for error in below]


def _format_go_value(value: Any) -> str:
    """Format a value in Go syntax."""
    match value:
        case dict():
            inner = ", ".join(f"{quoted(key)}:{_format_go_value(value[key])}" for key in sorted(value))
            return f"map[string]interface {{}}{{{inner}}}"
        case list():
            return f"[]interface {{}}{{{', '.join(map(_format_go_value, value))}}}"
        case str():
            return quoted(value)
        case None:
            return "interface {}(nil)"
        case _:
            return str(value).lower()


def _format_value(value: Any) -> str:
    if isinstance(value, str):
        return quoted(value)
    if isinstance(value, bool):
        return "true" if value else "false"
    return f"&{{{value}}}" if isinstance(value, (int, float)) else _go_type(value)


def _go_type(value: Any) -> str:
    match value:
        case bool():
            return "bool"
        case str():
            return "string"
        case int():
            return "int64"
        case float():
            return "float64"
        case list():
            return "[]interface {}"
        case _:
            return "map[string]interface {}"
