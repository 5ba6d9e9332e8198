"""
Convert schemas to types for the CEL type checker. Each object with properties becomes a protobuf message.

A field without a fixed type (int-or-string, unknown fields) is `dyn` and passes all type checks. Source:
k8s.io/apiserver, pkg/cel/common/schemas.go.
"""

import itertools
import re
from collections.abc import Callable, Mapping
from typing import Any

from cluster.api.cel.environment import Environment
from cluster.machinery.memo import KIB

Schema = Mapping[str, Any]
_RESERVED = frozenset(
    {"true", "false", "null", "in", "as", "break", "const", "continue", "else", "for", "function", "if", "import",
     "let", "loop", "package", "namespace", "return", "var", "void", "while"}
)  # fmt: skip
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_META: Schema = {"type": "object", "properties": {"name": {"type": "string"}, "generateName": {"type": "string"}}}
DYNAMIC = ".google.protobuf.Value"
MAX_MESSAGES = 2_000
_pool_ids = itertools.count(1)


def escaped(name: str) -> str:
    """A field's name as an identifier: `my-field` -> `my__dash__field`."""
    if name in _RESERVED:
        return f"__{name}__"
    if name.isalnum():
        return name
    text = name.replace("__", "__underscores__")
    return text.replace(".", "__dot__").replace("-", "__dash__").replace("/", "__slash__")


def unescaped(name: str) -> str:
    """Return the field name for an escaped identifier."""
    if name.startswith("__") and name.endswith("__") and name[2:-2] in _RESERVED:
        return name[2:-2]
    text = name.replace("__slash__", "/").replace("__dash__", "-").replace("__dot__", ".")
    return text.replace("__underscores__", "__")


class SchemaTypes:
    """Collects message types. Call `typed` to get the environment after adding all of them."""

    def __init__(self, resolve: Callable[[str], Schema] | None = None) -> None:
        """`resolve` returns the schema for a `$ref`."""
        from google.protobuf import descriptor_pb2, descriptor_pool, duration_pb2, struct_pb2, timestamp_pb2

        self._pb = descriptor_pb2
        self._pool = descriptor_pool.DescriptorPool()
        self._file = descriptor_pb2.FileDescriptorProto(name="schemas.proto", syntax="proto2")
        for known in (struct_pb2.DESCRIPTOR, timestamp_pb2.DESCRIPTOR, duration_pb2.DESCRIPTOR):
            copied = descriptor_pb2.FileDescriptorProto()
            known.CopyToProto(copied)
            self._pool.Add(copied)
            self._file.dependency.append(known.name)
        self._count = 0
        self._id = next(_pool_ids)
        self._size = 48 * KIB
        self._resolve = resolve
        self._named: dict[str, str] = {}

    def add(self, schema: Schema, *, root: bool = False) -> str:
        """
        Add a schema and return its type in the notation of `Environment.variables`.

        `root` marks the root of a custom resource, which always has apiVersion, kind and some metadata fields.
        """
        if (reference := schema.get("$ref")) is not None:
            return self._referenced_type(str(reference))
        if root or schema.get("x-kubernetes-embedded-resource"):
            standard = {"apiVersion": {"type": "string"}, "kind": {"type": "string"}, "metadata": _META}
            schema = {**schema, "type": "object", "properties": {**(schema.get("properties") or {}), **standard}}
        if _is_open(schema):
            return "dyn"
        match schema.get("type"):
            case "object" if schema.get("properties"):
                return self._message(schema)
            case "object" if isinstance(rest := schema.get("additionalProperties"), dict):
                return f"map<string,{self.add(rest)}>"
            case "array" if isinstance(items := schema.get("items"), dict):
                return f"list<{self.add(items)}>"
            case "string":
                return {"date-time": "timestamp", "date": "timestamp", "duration": "duration", "byte": "bytes"}.get(
                    str(schema.get("format")), "string"
                )
            case "integer":
                return "int"
            case "number":
                return "double"
            case "boolean":
                return "bool"
            case _:
                return "dyn"

    def typed(self, variables: Mapping[str, str], structs: Mapping[str, str] | None = None) -> Environment:
        """Return the environment. `structs` maps internal message names to display names."""
        pool = self._finalize_pool()
        return Environment(tuple(sorted(variables.items())), pool, structs or {}, size=self._size, messages_id=self._id)

    def _finalize_pool(self) -> Any:
        if self._file.message_type and self._file.name:
            self._pool.Add(self._file)
            self._size += 40 * self._file.ByteSize()
            self._file = self._pb.FileDescriptorProto()
        return self._pool

    def message(self, name: str, fields: Mapping[str, str]) -> None:
        """Add a message type. Each field's type is a scalar name or a type returned by `add`."""
        descriptor = self._file.message_type.add(name=name)
        for index, (key, kind) in enumerate(fields.items()):
            self._field(descriptor, key, index + 1, kind)

    def _referenced_type(self, name: str) -> str:
        if self._resolve is None:
            return "dyn"
        type_name = self._named.get(name)
        if type_name is None:
            schema = self._resolve(name)
            if schema.get("properties"):
                # Register the name before processing the fields, because types can be recursive.
                self._count += 1
                type_name = self._named[name] = f"T{self._count}"
                return self._message(schema, type_name)
            type_name = self._named[name] = self.add(schema)
        return type_name

    def _message(self, schema: Schema, name: str = "") -> str:
        if self._count >= MAX_MESSAGES:
            return "dyn"
        fields = {
            key: self.add(part)
            for field, part in schema["properties"].items()
            if isinstance(part, dict) and _IDENTIFIER.fullmatch(key := escaped(field))
        }
        if len({_plain(key) for key in fields}) < len(fields):
            if not name:
                return "dyn"  # field names that collide in protobuf
            fields = {}
        if not name:
            self._count += 1
            name = f"T{self._count}"
        self.message(name, fields)
        return name

    def _field(self, message: Any, name: str, number: int, kind: str) -> None:
        field = self._pb.FieldDescriptorProto
        descriptor = message.field.add(name=name, number=number, label=field.LABEL_OPTIONAL, json_name=f"f{number}")
        if kind.startswith("list<"):
            inner = kind[5:-1]
            if not inner.startswith(("list<", "map<")):
                descriptor.label = field.LABEL_REPEATED
                kind = inner
            else:
                kind = "dyn"  # a list of lists has no message type
        elif kind.startswith("map<"):
            inner = kind[4:-1].partition(",")[2]
            if inner.startswith(("list<", "map<")):
                inner = "dyn"
            # Protobuf requires this name for a map entry.
            entry = message.nested_type.add(
                name="".join(part[:1].upper() + part[1:] for part in name.split("_")) + "Entry"
            )
            entry.options.map_entry = True
            self._field(entry, "key", 1, "string")
            self._field(entry, "value", 2, inner)
            descriptor.label, descriptor.type = field.LABEL_REPEATED, field.TYPE_MESSAGE
            descriptor.type_name = f".{message.name}.{entry.name}"
            return
        scalars = {
            "int": field.TYPE_INT64,
            "uint": field.TYPE_UINT64,
            "double": field.TYPE_DOUBLE,
            "bool": field.TYPE_BOOL,
            "string": field.TYPE_STRING,
            "bytes": field.TYPE_BYTES,
        }
        scalar = scalars.get(kind)
        if scalar is not None:
            descriptor.type = scalar
            return
        descriptor.type = field.TYPE_MESSAGE
        known = {"timestamp": ".google.protobuf.Timestamp", "duration": ".google.protobuf.Duration", "dyn": DYNAMIC}
        descriptor.type_name = known.get(kind) or f".{kind}"


def _plain(name: str) -> str:
    return name.replace("_", "").lower().removesuffix("entry")


def _is_open(schema: Schema) -> bool:
    return bool(
        schema.get("x-kubernetes-int-or-string")
        or schema.get("format") == "int-or-string"
        or schema.get("x-kubernetes-preserve-unknown-fields")
        or (schema.get("nullable") and schema.get("type") not in ("object", "array"))
    )
