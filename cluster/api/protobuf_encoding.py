"""
Encodes JSON objects of built-in kinds as protobuf: the inverse of `cluster.machinery.protobuf`.

Pure functions. Source: k8s.io/apimachinery, pkg/runtime/serializer/protobuf.
"""

import base64
import functools
import struct
from collections.abc import Callable, Mapping
from typing import Any

import orjson

from cluster.api import resources
from cluster.durations import go_nanoseconds
from cluster.machinery import messages, timestamps
from cluster.machinery.memo import KIB, memoized
from cluster.machinery.objects import Object
from cluster.machinery.protobuf import ITEM_LISTS, MAGIC, RAW_JSON, ProtobufError, message_of

_GROUPS = frozenset({*(resource.group for resource in resources.ALL), "meta.k8s.io", "metrics.k8s.io"})
"""Messages are named after the first label of their group, which a custom resource's group may share."""
_VARINT, _FIXED64, _LENGTH = 0, 1, 2
_SMALL = [bytes((number,)) for number in range(0x80)]

_Encode = Callable[[Any], bytes]


@memoized("protobuf_messages", 256 * KIB)
def message_for(api_version: str, kind: str) -> str | None:
    """Return the message of a kind, or None if the kind has no protobuf form."""
    if api_version.rpartition("/")[0] not in _GROUPS:
        return None
    try:
        return message_of(api_version, kind)
    except ProtobufError:
        return None


def envelope(data: bytes) -> bytes | None:
    """Convert a JSON object to a protobuf envelope. Return None if its kind has no protobuf form."""
    obj = orjson.loads(data)
    api_version, kind = obj.get("apiVersion", "v1"), obj.get("kind", "")
    message = message_for(api_version, kind)
    if message is None:
        return None
    type_meta = length_field(1, api_version.encode()) + length_field(2, kind.encode())
    return b"".join(
        (
            MAGIC,
            length_field(1, type_meta),
            length_field(2, _message(message, obj)),
            length_field(3, b""),
            length_field(4, b""),
        )
    )


def watch_event(event_type: bytes, data: bytes) -> bytes:
    """Encode a WatchEvent for a JSON object, preceded by its length. The event itself has no envelope."""
    event = length_field(1, event_type) + length_field(2, length_field(1, envelope(data) or data))
    return struct.pack("!I", len(event)) + event


def _message(message: str, obj: Object) -> bytes:
    named, inline = _encoders(message)
    encoded = b""
    for number, inner in inline:
        encoded += length_field(number, _message(inner, obj))
    for name, value in obj.items():
        if value is not None and name in named:
            encoded += named[name](value)
    return encoded


@functools.cache
def _encoders(message: str) -> tuple[Mapping[str, _Encode], list[tuple[int, str]]]:
    """Return the encoder of each field by JSON name, and the number and type of each inlined message."""
    fields = messages.fields_of(message)
    named = {field.name: _field_encoder(field) for field in fields if not field.inline}
    return named, [(field.number, field.type) for field in fields if field.inline]


def _field_encoder(field: messages.MessageField) -> _Encode:
    if field.many == "map":
        item = _value_encoder(2, field.type)
        return lambda entries: b"".join(
            [length_field(field.number, length_field(1, key.encode()) + item(value)) for key, value in entries.items()]
        )
    encode_value = _value_encoder(field.number, field.type)
    return (lambda values: b"".join(map(encode_value, values))) if field.many else encode_value


def _value_encoder(number: int, kind: str) -> _Encode:
    """Return a function that encodes one value with its tag. A null in a list or map becomes the zero value."""
    if kind in ("int32", "int64", "bool"):
        tag = varint(number << 3 | _VARINT)
        return lambda value: tag + varint(int(value or 0))
    if kind == "double":
        tag = varint(number << 3 | _FIXED64)
        return lambda value: tag + struct.pack("<d", value or 0)
    tag, content = varint(number << 3 | _LENGTH), _content_encoder(kind)

    def encode(value: Any) -> bytes:
        data = b"" if value is None else content(value)
        return tag + (_SMALL[len(data)] if len(data) < 0x80 else varint(len(data))) + data

    return encode


def _content_encoder(kind: str) -> _Encode:
    if kind in _SPECIAL:
        return _SPECIAL[kind]
    if kind in RAW_JSON:
        return lambda value: length_field(1, orjson.dumps(value))
    if kind.rpartition(".")[2] in ITEM_LISTS:
        return lambda values: b"".join([length_field(1, value.encode()) for value in values])
    if kind.startswith("apiextensions.v1.JSONSchemaPropsOr"):
        return functools.partial(_union, kind)
    return functools.partial(_message, kind)


def _union(kind: str, value: Any) -> bytes:
    """Encode a JSONSchemaPropsOr… union, whose JSON form is a schema, a list or a boolean."""
    if isinstance(value, dict):
        return _message(kind, {"allows": True, "schema": value})
    return _message(kind, {"allows" if isinstance(value, bool) else "property": value, "jSONSchemas": value})


def _int_or_string(value: int | str) -> bytes:
    return (
        _integer(1, 1) + length_field(3, value.encode())
        if isinstance(value, str)
        else _integer(1, 0) + _integer(2, value)
    )


@memoized("protobuf_times", 512 * KIB)
def _time(text: str) -> bytes:
    moment = timestamps.parse_time(text)
    return _integer(1, int(moment.replace(microsecond=0).timestamp())) + _integer(2, moment.microsecond * 1000)


def _duration(text: str) -> bytes:
    return _integer(1, go_nanoseconds(text))


_SPECIAL: Mapping[str, _Encode] = {
    "string": str.encode,
    "bytes": base64.b64decode,
    "Quantity": lambda value: length_field(1, str(value).encode()),
    "IntOrString": _int_or_string,
    "meta.v1.Time": _time,
    "meta.v1.MicroTime": _time,
    "meta.v1.Duration": _duration,
}


def length_field(number: int, data: bytes) -> bytes:
    return varint(number << 3 | _LENGTH) + varint(len(data)) + data


def _integer(number: int, value: int) -> bytes:
    return varint(number << 3 | _VARINT) + varint(value)


def varint(number: int) -> bytes:
    if 0 <= number < 0x80:
        return _SMALL[number]
    number &= 2**64 - 1  # negative numbers are sign-extended to 64 bits
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)
