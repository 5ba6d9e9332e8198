"""JSON merge patch (RFC 7396): null deletes, maps merge, everything else is replaced."""

from typing import Any

from cluster.machinery.json_document import go_kind
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest


def apply(doc: Object, patch: Any) -> Object:
    """Return the patched document, which shares parts with both unmodified arguments. Raises BadRequest."""
    return _merge(doc, require_map(patch))


def require_map(patch: Any) -> Object:
    """Return the patch if it is a JSON object. Raises BadRequest with upstream's message."""
    if not isinstance(patch, dict):
        go_type = "Go value of type map[string]interface {}"
        raise BadRequest(f"error decoding patch: json: cannot unmarshal {go_kind(patch)} into {go_type}")
    return patch


def _merge(doc: Any, patch: Object) -> Object:
    merged = dict(doc) if isinstance(doc, dict) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        elif isinstance(value, dict):
            merged[key] = _merge(merged.get(key), value)
        else:
            merged[key] = value
    return merged
