"""
Field validation errors, such as `spec.replicas: Invalid value: -1: must be greater than or equal to 0`.

Validation returns lists of these, and the registry turns a list into one 422 response (`status_errors.invalid`).
Messages and reasons match upstream exactly. Source: k8s.io/apimachinery, pkg/util/validation/field.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from cluster.machinery.status_errors import CAUSE_LIMIT, Invalid, invalid as invalid_object, shortened

_GO_ESCAPES = {
    '"': '\\"',
    "\\": "\\\\",
    "\n": "\\n",
    "\t": "\\t",
    "\r": "\\r",
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\v": "\\v",
}


class Named(Protocol):
    """The group and kind that a 422 response reports. `cluster.api.resources.Resource` implements this."""

    @property
    def group(self) -> str: ...

    @property
    def kind(self) -> str: ...


@dataclass(frozen=True, slots=True)
class FieldError:
    """One validation error: a machine-readable reason, the field path, and the message without the path."""

    reason: str
    """`FieldValueRequired`, `FieldValueInvalid` …"""
    field: str
    """`spec.containers[0].name`."""
    message: str

    def as_cause(self) -> tuple[str, str, str]:
        """Return (reason, message, field), as `status_errors.invalid` expects."""
        return self.reason, self.message, self.field

    def __str__(self) -> str:
        return f"{self.field}: {self.message}"


def quoted(text: str) -> str:
    """Quote a string like Go's %q."""
    if text.isascii() and text.isprintable() and '"' not in text and "\\" not in text:
        return f'"{text}"'
    return '"' + "".join(_GO_ESCAPES.get(c) or (c if c.isprintable() else _go_escape(c)) for c in text) + '"'


def _go_escape(character: str) -> str:
    code = ord(character)
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


class Verbatim(str):
    """A value that is already formatted for display."""

    __slots__ = ()


OMITTED = Verbatim()
"""Placeholder for a value that the message omits."""


def shown(value: Any) -> str:
    """Format an invalid value for a message: strings quoted, everything else as JSON."""
    if isinstance(value, Verbatim):
        return value
    if isinstance(value, str):
        return quoted(shortened(value))
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    if isinstance(value, (dict, list)):
        text = text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")
    return shortened(text)


def _with_detail(head: str, detail: str) -> str:
    return f"{head}: {shortened(detail)}" if detail else head


def required(path: str, detail: str = "") -> FieldError:
    return FieldError("FieldValueRequired", path, _with_detail("Required value", detail))


def invalid(path: str, value: Any, detail: str) -> FieldError:
    head = "Invalid value" if value is OMITTED else f"Invalid value: {shown(value)}"
    return FieldError("FieldValueInvalid", path, _with_detail(head, detail))


def type_invalid(path: str, value: Any, detail: str) -> FieldError:
    return FieldError("FieldValueTypeInvalid", path, _with_detail(f"Invalid value: {shown(value)}", detail))


def not_supported(path: str, value: Any, supported: Sequence[str]) -> FieldError:
    """Return an "Unsupported value" error. `supported` is in upstream's order, which is usually sorted."""
    detail = "supported values: " + ", ".join(quoted(name) for name in supported) if supported else ""
    return FieldError("FieldValueNotSupported", path, _with_detail(f"Unsupported value: {shown(value)}", detail))


def duplicate(path: str, value: Any) -> FieldError:
    return FieldError("FieldValueDuplicate", path, f"Duplicate value: {shown(value)}")


def not_found(path: str, value: Any) -> FieldError:
    return FieldError("FieldValueNotFound", path, f"Not found: {shown(value)}")


def forbidden(path: str, detail: str) -> FieldError:
    return FieldError("FieldValueForbidden", path, _with_detail("Forbidden", detail))


def too_long(path: str, limit: int) -> FieldError:
    """Return a "Too long" error for a limit in bytes. The value is omitted because it may be huge."""
    unit = "byte" if limit == 1 else "bytes"
    return FieldError("FieldValueTooLong", path, f"Too long: may not be more than {limit} {unit}")


def too_many(path: str, count: int, limit: int) -> FieldError:
    unit = "item" if limit == 1 else "items"
    return FieldError("FieldValueTooMany", path, f"Too many: {count}: must have at most {limit} {unit}")


def exceed_limit(errors: Sequence[FieldError]) -> bool:
    """Return whether a response would omit further errors, so that a loop with costly errors can stop."""
    return len(errors) > CAUSE_LIMIT


def invalid_from(resource: Named, name: str, errors: Sequence[FieldError]) -> Invalid:
    """Return the 422 error for an object with these validation errors."""
    return invalid_object(resource.group, resource.kind, name, [error.as_cause() for error in errors])
