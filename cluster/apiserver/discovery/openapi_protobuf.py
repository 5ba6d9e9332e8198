"""
Encodes /openapi/v2 as protobuf, which old clients and `kubectl explain --output=plaintext-openapiv2` require.

Pure functions. For the full API, the protobuf is smaller than the JSON and takes a tenth of the time to build.
Source of messages and field numbers: google/gnostic, openapiv2/OpenAPIv2.proto.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

import orjson

from cluster.api.protobuf_encoding import length_field, varint
from cluster.apiserver.discovery.swagger import Swagger

CONTENT_TYPE = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
ACCEPTED = frozenset({CONTENT_TYPE, "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"})

Encode = Callable[[Any], bytes]
Fields = Mapping[str, tuple[int, Encode]]
_NAMED_EXTENSION = "x-"


def _text(value: Any) -> bytes:
    return str(value).encode()


def _encode_any(value: Any) -> bytes:
    """Encode an `Any`, which holds its value as YAML. JSON is valid YAML."""
    return length_field(2, orjson.dumps(value))


def _encode_named_value(name: str, value: bytes) -> bytes:
    return length_field(1, name.encode()) + length_field(2, value)


def _number(value: Any) -> bytes:
    """Encode an integer or boolean. `_message` writes these without a length."""
    return varint(int(value))


def _message(content: Any, fields: Fields, extensions: int = 0) -> bytes:
    """Encode a message. `extensions` is the field number for keys that start with x-."""
    out = []
    for key, value in content.items():
        known = fields.get(key)
        if known is not None:
            number, encode = known
            if encode is _number:
                out.append(varint(number << 3) + _number(value))
            elif isinstance(value, list):
                out += [length_field(number, encode(item)) for item in value]
            else:
                out.append(length_field(number, encode(value)))
        elif extensions and key.startswith(_NAMED_EXTENSION):
            out.append(length_field(extensions, _encode_named_value(key, _encode_any(value))))
    return b"".join(out)


def _map(number: int, content: Mapping[str, Any], encode: Encode) -> bytes:
    return b"".join(length_field(number, _encode_named_value(name, encode(value))) for name, value in content.items())


def _schema(content: Any) -> bytes:
    return _message(content, _SCHEMA, 31)


def _properties(content: Any) -> bytes:
    return _map(1, content, _schema)


def _additional(content: Any) -> bytes:
    return varint(2 << 3) + _number(content) if isinstance(content, bool) else length_field(1, _schema(content))


def _type(content: Any) -> bytes:
    return b"".join(length_field(1, _text(item)) for item in (content if isinstance(content, list) else [content]))


_SCHEMA: Fields = {
    "$ref": (1, _text), "format": (2, _text), "title": (3, _text), "description": (4, _text),
    "default": (5, _encode_any),
    "maxLength": (11, _number), "minLength": (12, _number), "pattern": (13, _text), "maxItems": (14, _number),
    "minItems": (15, _number), "uniqueItems": (16, _number), "maxProperties": (17, _number),
    "minProperties": (18, _number), "required": (19, _text), "enum": (20, _encode_any),
    "additionalProperties": (21, _additional), "items": (23, lambda content: length_field(1, _schema(content))),
    "allOf": (24, _schema), "type": (22, _type), "properties": (25, _properties), "readOnly": (27, _number),
    "example": (30, _encode_any),
}  # fmt: skip


def _parameter(content: Any) -> bytes:
    """Encode a parameter. Body, query, path and header parameters have different field numbers."""
    if "$ref" in content:
        return length_field(2, length_field(1, _text(content["$ref"])))
    location = content.get("in")
    if location == "body":
        return length_field(1, length_field(1, _message(content, _BODY, 6)))
    if location == "query":
        encoded = length_field(3, _message(content, _QUERY, 23))
    else:
        encoded = length_field(4 if location == "path" else 1, _message(content, _PATH, 22))
    return length_field(1, length_field(2, encoded))


_BODY: Fields = {
    "description": (1, _text),
    "name": (2, _text),
    "in": (3, _text),
    "required": (4, _number),
    "schema": (5, _schema),
}
_QUERY: Fields = {
    "required": (1, _number), "in": (2, _text), "description": (3, _text), "name": (4, _text), "type": (6, _text),
    "format": (7, _text), "uniqueItems": (20, _number),
}  # fmt: skip
_PATH: Fields = {
    "required": (1, _number), "in": (2, _text), "description": (3, _text), "name": (4, _text), "type": (5, _text),
    "format": (6, _text), "uniqueItems": (19, _number),
}  # fmt: skip


def _response(content: Any) -> bytes:
    fields: Fields = {"description": (1, _text), "schema": (2, lambda schema: length_field(1, _schema(schema)))}
    return length_field(1, _message(content, fields, 5))


_OPERATION: Fields = {
    "tags": (1, _text), "summary": (2, _text), "description": (3, _text), "operationId": (5, _text),
    "produces": (6, _text), "consumes": (7, _text), "parameters": (8, _parameter),
    "responses": (9, lambda content: _map(1, content, _response)), "schemes": (10, _text), "deprecated": (11, _number),
}  # fmt: skip


def _operation(content: Any) -> bytes:
    return _message(content, _OPERATION, 13)


_PATH_ITEM: Fields = {
    "get": (2, _operation), "put": (3, _operation), "post": (4, _operation), "delete": (5, _operation),
    "options": (6, _operation), "head": (7, _operation), "patch": (8, _operation), "parameters": (9, _parameter),
}  # fmt: skip
_INFO: Fields = {"title": (1, _text), "version": (2, _text), "description": (3, _text)}
_API_KEY: Fields = {"type": (1, _text), "name": (2, _text), "in": (3, _text), "description": (4, _text)}


def _path_item(content: Any) -> bytes:
    return _message(content, _PATH_ITEM, 10)


def _strings(content: Iterable[str]) -> bytes:
    return b"".join(length_field(1, _text(word)) for word in content)


_DOCUMENT: Fields = {
    "swagger": (1, _text),
    "info": (2, lambda content: _message(content, _INFO, 7)),
    "security": (12, lambda content: _map(1, content, _strings)),
    "securityDefinitions": (
        13,
        lambda content: _map(1, content, lambda key: length_field(2, _message(key, _API_KEY, 5))),
    ),
}


def encode(document: Swagger) -> list[bytes]:
    """Encode the document as `openapi.v2.Document`, in pieces."""
    pieces = [_message(document.head, _DOCUMENT, 16)]
    for number, entry, section, item in ((8, 2, document.paths, _path_item), (9, 1, document.definitions, _schema)):
        entries = [_map(entry, {name: orjson.loads(section[name])}, item) for name in sorted(section)]
        pieces += [varint(number << 3 | 2) + varint(sum(map(len, entries))), *entries]
    return pieces


def is_wanted(accept: str) -> bool:
    """Return whether the Accept header prefers protobuf to JSON."""
    for clause in accept.split(","):
        media = clause.partition(";")[0].strip()
        if media in ACCEPTED:
            return True
        if media in ("application/json", "*/*", "application/*"):
            return False
    return False
