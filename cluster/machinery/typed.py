"""
Normalize a decoded body as Go's typed decoding would: reject wrong types, drop unknown fields and empty values, and
canonicalize strings.

This works in place, between decoding and admission. Unknown fields are reported as strict decoding errors. Source:
sigs.k8s.io/json and the Go types of k8s.io/api (omitempty, pointers, custom unmarshallers).
"""

import binascii
import contextlib
import re
from collections.abc import Callable
from typing import Any

import orjson

from cluster.machinery import quantity, timestamps
from cluster.machinery.given_empty import GivenEmpty
from cluster.machinery.go_compat.go_structs import embedding, string_type
from cluster.machinery.json_document import go_kind
from cluster.machinery.json_values import plain_numbers
from cluster.machinery.memo import KIB, Memo, content_key, memoized, trimmed
from cluster.machinery.objects import Object
from cluster.machinery.shapes import ALWAYS, NONNULL, NONZERO, Field, Shape, zero_value
from cluster.machinery.status_errors import shortened

_INT_RANGES = {"int32": (-(2**31), 2**31 - 1), "int64": (-(2**63), 2**63 - 1)}
_NULLABLE = frozenset({"list", "map"})
_TERSE = frozenset({"v1.LabelSelector", "v1.LabelSelectorRequirement"})
"""Types that error messages show in serialized form, without empty fields."""
_MICRO_TIME = re.compile(r"[-0-9]{10}T[:0-9]{8}\.[0-9]{6}Z")
_ERROR_LIMIT = 100
"""The maximum number of strict decoding errors per object, as upstream."""
_canonical_specs: Memo[bytes | None, bytes] = Memo("canonical_pod_specs", 512 * KIB)
"""The canonical form of Pod specs that had no errors. It is empty if the spec was already canonical."""

Place = tuple["Place", "str | int", "str | Shape"] | None
"""
A position in the object: the parent position, the field, key or index, and either the struct that has the field or the
string `key` or `index`. Formatted only when an error occurs.
"""


class TypeMismatchError(ValueError):
    """A value has the wrong type. The message matches Go's."""

    def __init__(self, text: str, converting: str = "") -> None:
        super().__init__(text)
        self.converting = converting or text
        """Go's message when converting from a map instead of JSON, as in a strategic merge patch."""


class _StrictErrors(list[str]):
    """The strict decoding errors, and the lists and maps that the client sent as empty."""

    __slots__ = ("empty",)

    def __init__(self) -> None:
        super().__init__()
        self.empty: list[tuple[Place, Any, bool]] = []


def normalize(shape: Shape, obj: Object, empty: list[GivenEmpty] | None = None) -> list[str]:
    """
    Convert an object to its canonical form, in place.

    Returns the strict decoding errors, such as `unknown field "spec.x"`. If `empty` is given, it is filled with the
    lists and maps that the client sent as empty. Raises TypeMismatchError.
    """
    errors = _StrictErrors()
    _object(shape, obj, None, errors)
    if empty is not None:
        empty[:] = [GivenEmpty(_keys(location), value, written) for location, value, written in errors.empty]
    return errors


def _keys(location: Place) -> tuple[str | int, ...]:
    keys: list[str | int] = []
    while location is not None:
        location, name, _ = location
        keys.append(name)
    return tuple(reversed(keys))


def _path(location: Place) -> str:
    """`spec.containers[0].image`."""
    parts: list[str] = []
    while location is not None:
        location, name, step = location
        parts.append(f"[{name}]" if step == "index" else f".{name}")
    return "".join(reversed(parts)).removeprefix(".")


def _go_field(shape: Shape, location: Place) -> str:
    """`Container.spec.containers.image`: the innermost struct and the fields on the way, as Go's errors have it."""
    parts: list[str] = []
    while location is not None:
        location, name, step = location
        if isinstance(step, Shape):
            parts += [str(name), *reversed(embedding(step.go, str(name)))]
    return ".".join([shape.go.rpartition(".")[2], *reversed(parts)])


def _go_type(shape: Shape, text: str = "string") -> str:
    match shape.kind:
        case "list":
            return f"[]{_go_type(shape.element, text)}"
        case "map":
            return "v1.ResourceList" if shape.element.kind == "quantity" else f"map[string]{_go_type(shape.element)}"
        case "object":
            return shape.go or "map[string]interface {}"
        case "boolean":
            return "bool"
        case "number":
            return "float64"
        case "bytes":
            return "[]uint8"
        case "integer":
            return shape.go
        case _:
            return text


def _field_of(location: Place) -> str:
    """Return the name of the innermost struct field in the position."""
    while location is not None:
        location, name, step = location
        if isinstance(step, Shape):
            return str(name)
    return ""


def _mismatch(owner: Shape, shape: Shape, value: Any, location: Place) -> TypeMismatchError:
    shown = go_kind(value)
    if shape.kind == "integer" and shown == "number":
        shown = f"number {value!r}"
    wanted = _go_type(shape, string_type(owner.go, _field_of(location)))
    return TypeMismatchError(
        f"json: cannot unmarshal {shown} into Go struct field {_go_field(owner, location)} of type {wanted}",
        _converting(shape, value),
    )


def _converting(shape: Shape, value: Any) -> str:
    go_type = {str: "string", bool: "bool", int: "int64", float: "float64", list: "slice"}.get(type(value), "map")
    match shape.kind:
        case "object":
            return f"cannot restore struct from: {go_type}"
        case "list" | "map":
            return f"cannot restore {'slice' if shape.kind == 'list' else 'map'} from {go_type}"
        case "integer" | "number":
            wanted = shape.go or "float64"
            return f"cannot convert {go_type} to {wanted}" if type(value) is float else f"unrecognized type: {wanted}"
        case "boolean":
            return "unrecognized type: bool"
        case _:
            return "cannot convert int64 to string" if type(value) is int else "unrecognized type: string"


def _object(shape: Shape, obj: Object, place: Place, errors: _StrictErrors) -> None:
    fields = shape.fields
    dropped: list[str] = []
    for name, value in obj.items():
        field = fields.get(name)
        if field is None:
            if not shape.preserves and not (place is None and name in ("apiVersion", "kind")):
                dropped.append(name)
                if len(errors) < _ERROR_LIMIT:
                    errors.append(f'unknown field "{shortened(_path((place, name, shape)))}"')
            elif shape.lenient and type(value) is not str:
                obj[name] = plain_numbers(value)
        elif value is None:
            if not shape.lenient:
                dropped.append(name)
        else:
            below = field.shape
            if value and type(value) is below.plain_type and (type(value) is not int or 0 < value < 2**31):
                continue  # the most frequent case
            kept = _value(shape, below, value, (place, name, shape), errors)
            if kept is not value:
                obj[name] = kept
            if not kept and field.presence != NONNULL and kept != "0" and name != "managedFields":
                nullable = field.shape.kind in _NULLABLE
                if nullable and shape.go not in _TERSE:
                    errors.empty.append(((place, name, shape), kept, field.presence != NONZERO))
                if field.presence == NONZERO:
                    dropped.append(name)
                elif nullable:
                    obj[name] = None  # storage does not distinguish an empty list from null
    for name in dropped:
        del obj[name]
    for name, field in shape.always:
        if name not in obj:
            _add_zero(obj, name, field)


def _pod_spec(shape: Shape, spec: Object, place: Place, errors: _StrictErrors) -> Object:
    """Return the canonical form of a Pod spec, which is usually known from an earlier Pod of the same template."""
    key = content_key(spec)
    known = _canonical_specs.get(key)
    if known is not None:
        return orjson.loads(known) if known else spec
    reported = len(errors), len(errors.empty)
    _object(shape, spec, place, errors)
    if key and reported == (len(errors), len(errors.empty)) and len(errors) < _ERROR_LIMIT:
        canonical = orjson.dumps(spec)
        kept = b"" if canonical == key else trimmed(canonical)
        _canonical_specs.put(key, kept)
    return spec


def _add_zero(obj: Object, name: str, field: Field) -> None:
    """Add a field's Go zero value: `{}` for a struct, and null for lists, times and other nullable types."""
    match field.shape.kind if field.presence == ALWAYS else "":
        case "object":
            obj[name] = {}
            _object(field.shape, obj[name], None, _StrictErrors())
        case "string":
            obj[name] = ""
        case "integer" | "number" | "int-or-string":
            obj[name] = 0
        case "boolean":
            obj[name] = False
        case "quantity":
            obj[name] = "0"
        case _:
            obj[name] = None


def _value(owner: Shape, shape: Shape, value: Any, location: Place, errors: _StrictErrors) -> Any:
    """Return the canonical value, which is usually the same object. `owner` is the innermost struct."""
    kind = shape.kind
    if kind == "string":
        if type(value) is str or shape.lenient:
            return value
        raise _mismatch(owner, shape, value, location)
    if kind == "object":
        if type(value) is dict:
            if shape.repeats:
                return _pod_spec(shape, value, location, errors)
            _object(shape, value, location, errors)
        elif not shape.lenient:
            raise _mismatch(owner, shape, value, location)
        return value
    if kind == "list":
        if type(value) is list:
            _list(owner, shape, value, location, errors)
        elif not shape.lenient:
            raise _mismatch(owner, shape, value, location)
        return value
    if kind == "map":
        if type(value) is dict:
            _map(owner, shape, value, location, errors)
        elif not shape.lenient:
            raise _mismatch(owner, shape, value, location)
        return value
    if kind == "any":
        if shape.fields:
            _schema_union(shape, value, location, errors)
        return plain_numbers(value) if shape.lenient else value
    if shape.lenient:
        return plain_numbers(value)
    return _scalar(owner, shape, value, location)


def _schema_union(shape: Shape, value: Any, location: Place, errors: _StrictErrors) -> None:
    """Normalize a CRD schema field that holds a schema, a boolean or a list of schemas."""
    if type(value) is dict:
        _object(shape, value, location, errors)
    elif type(value) is list:
        for index, item in enumerate(value):
            if type(item) is dict:
                _object(shape, item, (location, index, "index"), errors)


def _list(owner: Shape, shape: Shape, items: list[Any], location: Place, errors: _StrictErrors) -> None:
    element = shape.element
    if element.kind == "string" and not element.lenient:
        for index, item in enumerate(items):
            if type(item) is not str:
                if item is not None:
                    raise _mismatch(owner, element, item, location)
                items[index] = ""
        return
    of_structs = element.kind == "object"
    for index, item in enumerate(items):
        if of_structs and type(item) is dict:
            _object(element, item, (location, index, "index"), errors)
            continue
        if item is None:
            items[index] = _zero_element(element)
            continue
        kept = _value(owner, element, item, (location, index, "index"), errors)
        if kept is not item:
            items[index] = kept


def _map(owner: Shape, shape: Shape, entries: Object, location: Place, errors: _StrictErrors) -> None:
    element = shape.element
    if element.kind == "quantity":
        for key, value in entries.items():
            entries[key] = "0" if value is None else _quantity(value, quantity.resource_amount)
        return
    for key, value in entries.items():
        if type(value) is str and element.plain_type is str:
            continue
        if value is None:
            entries[key] = _zero_element(element)
            continue
        kept = _value(owner, element, value, (location, key, "key"), errors)
        if kept is not value:
            entries[key] = kept


def _zero_element(element: Shape) -> Any:
    """Return the value that Go decodes from a null in a list or map."""
    if element.lenient:
        return None
    if element.kind != "object":
        return zero_value(element)
    zero: Object = {}
    _object(element, zero, None, _StrictErrors())
    return zero


def _scalar(owner: Shape, shape: Shape, value: Any, location: Place) -> Any:
    match shape.kind:
        case "integer":
            low, high = _INT_RANGES.get(shape.go, _INT_RANGES["int64"])
            if type(value) is not int or not low <= value <= high:
                raise _mismatch(owner, shape, value, location)
            return value
        case "boolean":
            if type(value) is not bool:
                raise _mismatch(owner, shape, value, location)
            return value
        case "number":
            if type(value) not in (int, float):
                raise _mismatch(owner, shape, value, location)
            return value
        case "quantity":
            return _quantity(value)
        case "int-or-string":
            return _int_or_string(owner, value, location)
        case "time" | "micro-time":
            return _time(value, micro=shape.kind == "micro-time")
        case _:
            if type(value) is not str:
                raise _mismatch(owner, shape, value, location)
            return _bytes(value)


def _quantity(value: Any, canonical: Callable[[str | int | float], str] = quantity.canonical) -> str:
    if type(value) not in (str, int, float):
        raise TypeMismatchError(
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
        )
    try:
        return canonical(value)
    except quantity.QuantityError as error:
        raise TypeMismatchError(str(error)) from None


def _int_or_string(owner: Shape, value: Any, location: Place) -> int | str:
    if type(value) is str:
        return value
    low, high = _INT_RANGES["int32"]
    if type(value) is not int or not low <= value <= high:
        shown = f"number {value!r}" if type(value) in (int, float) else go_kind(value)
        error = f"json: cannot unmarshal {shown} into Go"
        alone = f"{error} value of type int32"
        raise TypeMismatchError(f"{error} struct field {_go_field(owner, location)} of type int32", alone)
    return value


def _time(value: Any, *, micro: bool) -> str:
    if type(value) is not str:
        raise TypeMismatchError(f"json: cannot unmarshal {go_kind(value)} into Go value of type string")
    return _canonical_micro_time(value) if micro else _canonical_time(value)


@memoized("canonical_times", 256 * KIB)
def _canonical_time(text: str) -> str:
    try:
        return timestamps.format_time(timestamps.parse_time(text))
    except ValueError as error:
        raise TypeMismatchError(str(error)) from None


@memoized("canonical_micro_times", 256 * KIB)
def _canonical_micro_time(text: str) -> str:
    if _MICRO_TIME.fullmatch(text):  # each heartbeat has a new one, but its second is usually known
        with contextlib.suppress(TypeMismatchError):
            return _canonical_time(text[:-8] + "Z")[:-1] + text[-8:]
    try:
        return timestamps.format_micro_time(timestamps.parse_micro_time(text))
    except ValueError as error:
        raise TypeMismatchError(str(error)) from None


def _bytes(text: str) -> str:
    """Base64, standard alphabet, padded; line breaks are ignored as Go does."""
    stripped = text.replace("\r", "").replace("\n", "") if "\n" in text or "\r" in text else text
    try:
        binascii.a2b_base64(stripped, strict_mode=True)
    except (binascii.Error, ValueError):
        raise TypeMismatchError(f"illegal base64 data at input byte {_base64_error_offset(stripped)}") from None
    return stripped


_BASE64 = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/")


def _base64_error_offset(text: str) -> int:
    """Return the offset that Go reports: the invalid character, or the start of an incomplete group of four."""
    for position, character in enumerate(text):
        if character in _BASE64:
            continue
        group = position % 4
        if character != "=" or group < 2:
            return position
        rest = text[position:]
        if group == 2 and rest[:2] != "==":
            return position + 1 if len(rest) > 1 else position - group
        return position + (4 - group)
    return len(text) - len(text) % 4
