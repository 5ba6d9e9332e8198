"""
Decode request bodies. This is the only place where a request body becomes an object.

Supports JSON, YAML and the protobuf envelope. Size, nesting depth, aliases and node count are limited before anything
is built from the body. Duplicate keys are reported rather than rejected, because the caller applies the field
validation mode. Source: k8s.io/apimachinery, pkg/runtime/serializer; apiserver, pkg/endpoints/handlers/rest.go.
"""

from typing import Any, NamedTuple

from cluster.machinery import json_document
from cluster.machinery.json_document import DEPTH_LIMIT, go_kind as go_kind
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest, RequestEntityTooLarge, UnsupportedMediaType

BODY_LIMIT = 3 * 1024 * 1024
"""Upstream's request body limit, in bytes."""
JSON = "application/json"
YAML = "application/yaml"
PROTOBUF = "application/vnd.kubernetes.protobuf"
ACCEPTED = (JSON, YAML, PROTOBUF)
_TYPE_META = r'struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" }'
_SUMMARY = 30


class Decoded(NamedTuple):
    obj: Object
    duplicates: list[str]
    """One strict decoding error per duplicate key, in upstream's format: `duplicate field "spec.x"`."""


def media_type(content_type: str) -> str:
    """Return the lowercase media type without parameters. A missing header means JSON."""
    return content_type.partition(";")[0].strip().lower() if content_type else JSON


def unsupported(accepted: tuple[str, ...] = ACCEPTED) -> UnsupportedMediaType:
    listed = ", ".join(accepted)
    return UnsupportedMediaType(
        f"the body of the request was in an unknown format - accepted media types include: {listed}"
    )


def too_large(limit: int = BODY_LIMIT) -> RequestEntityTooLarge:
    return RequestEntityTooLarge(f"Request entity too large: limit is {limit}")


def decode_body(data: bytes, content_type: str, kind: str = "") -> Decoded:
    """
    Decode a request body into an object.

    Args:
        kind: The expected kind, used only in error messages.

    Raises:
        BadRequest: The body is not an object in this encoding.
        UnsupportedMediaType: The encoding is not supported.
        RequestEntityTooLarge: The body exceeds BODY_LIMIT.
    """
    media = media_type(content_type)
    if media not in ACCEPTED:
        raise unsupported()
    if len(data) > BODY_LIMIT:
        raise too_large()
    try:
        if media == PROTOBUF:
            from cluster.machinery import protobuf  # imported lazily: its table takes 2 ms to load

            obj = protobuf.decode_envelope(data)
            if len(data) > json_document.COLLECTION_LIMIT:
                json_document.check_collections(obj)
            return Decoded(obj, [])
        value, duplicates = decode_yaml(data) if media == YAML else decode_json(data)
        if not isinstance(value, dict):
            raise ValueError(f"json: cannot unmarshal {go_kind(value)} into Go value of type {_TYPE_META}")
    except ValueError as error:
        detail = str(error) if media == PROTOBUF else f"couldn't get version/kind; json parse error: {error}"
        if str(error).startswith("error converting YAML"):
            detail = str(error)
        raise BadRequest(
            f"the object provided is unrecognized (must be of type {kind}): {detail} ({_summary(data)})"
        ) from None
    return Decoded(value, duplicates)


decode_json = json_document.load
"""Return a JSON value and its duplicate keys. Raises ValueError with Go's message."""


def decode_yaml(data: bytes) -> tuple[Any, list[str]]:
    """Return the first document of a YAML stream and its duplicate keys. Raises ValueError with upstream's message."""
    if data[:1] == b"{":
        # Most "YAML" is JSON: apply patches of kubectl and client-go.
        try:
            return decode_json(data)
        except ValueError:
            pass  # not JSON, but `{a: b}` is valid YAML
    from cluster.machinery import yaml_document  # PyYAML is only needed for real YAML

    return yaml_document.load(data, DEPTH_LIMIT)


def _summary(data: bytes) -> str:
    """Return the start of the body, as text if it looks like JSON and as hex otherwise."""
    if not data:
        return "<empty>"
    more = " ..." if len(data) > _SUMMARY else ""
    head = data[:_SUMMARY]
    return (head.decode(errors="replace") if data[:1] == b"{" else head.hex()) + more
