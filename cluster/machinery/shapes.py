"""
Shapes: compiled schemas that describe a kind's fields and how its lists and maps merge.

A shape is compiled lazily, field by field, from an OpenAPI schema with the `x-kubernetes-` extensions, for built-in
kinds and CRDs alike. `cluster.api.build_schema` adds two Hanse-specific keys: `x-presence` (the meaning of an absent
field, see Field) and `x-go` (the Go type name for error messages).
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from cluster.machinery.objects import Object

ALWAYS = "always"
NULL = "null"
NONZERO = "nonzero"
NONNULL = "nonnull"

_NAMED_FORMATS = {
    "date-time": "time",
    "byte": "bytes",
    "quantity": "quantity",
    "int-or-string": "int-or-string",
    "micro-time": "micro-time",
    "double": "number",
}
_SCALARS = {"string": "string", "boolean": "boolean", "integer": "integer", "number": "number"}
_PLAIN_TYPES: Mapping[str, type] = {"string": str, "boolean": bool, "integer": int}


class Field(NamedTuple):
    shape: "Shape"
    presence: str = NONNULL
    """
    When the field is serialized. `nonnull`: unless it is null (a Go pointer). `nonzero`: unless it is null, empty or
    zero. `always`: even if the client omitted it (a nested Go struct). `null`: like `always`, but as null.
    """
    patch_strategy: str = ""
    """The strategic merge patch strategy: a comma-separated list of `merge`, `replace` and `retainKeys`."""
    merge_key: str = ""


_MAP_TYPE = "x-kubernetes-map-type"


class Shaped(Protocol):
    """A resource type that has a shape, such as `cluster.api.resources.Resource`."""

    @property
    def api_version(self) -> str: ...

    @property
    def kind(self) -> str: ...

    @property
    def shape(self) -> "Shape": ...


Resolve = Callable[[str], "Shape"]

# The implicit fields of an embedded resource.
_EMBEDDED: Mapping[str, Any] = {
    "apiVersion": {"type": "string"},
    "kind": {"type": "string"},
    "metadata": {"$ref": "meta.v1.ObjectMeta"},
}


class Shape:
    """One type. `kind` is object, map, list, any, or a scalar: string, integer, number, boolean, time, quantity …"""

    __slots__ = (
        "_always",
        "_element",
        "_fields",
        "_resolve",
        "_schema",
        "_zero",
        "atomic",
        "defaults",
        "go",
        "keys",
        "kind",
        "lenient",
        "list_type",
        "plain_type",
        "preserves",
        "repeats",
    )

    def __init__(self, schema: Mapping[str, Any], resolve: Resolve) -> None:
        self._schema = schema
        self._resolve = resolve
        self._fields: dict[str, Field] | None = None
        self._element: Shape | None = None
        self._always: tuple[tuple[str, Field], ...] | None = None
        self._zero: Object | None = None
        self.kind = _kind(schema)
        self.plain_type = _PLAIN_TYPES.get(self.kind)
        """For a string, boolean or integer: its Python type."""
        self.go: str = schema.get("x-go", "")
        """`v1.PodSpec`, `int32`."""
        self.list_type: str = schema.get("x-kubernetes-list-type", "atomic") if self.kind == "list" else ""
        """For a list: atomic, set or map."""
        self.keys: tuple[str, ...] = tuple(sorted(schema.get("x-kubernetes-list-map-keys", ())))
        """For a map-type list: the sorted key fields."""
        self.atomic = schema.get(_MAP_TYPE) == "atomic" or (self.kind == "list" and self.list_type == "atomic")
        """Whether the value is owned and replaced as a unit."""
        self.defaults: Mapping[str, Any] = schema.get("x-key-defaults", {})
        """For a map-type list: the defaults of omitted key fields."""
        self.preserves = bool(schema.get("x-kubernetes-preserve-unknown-fields"))
        """Whether unknown fields are preserved."""
        self.lenient = bool(schema.get("x-lenient"))
        """Whether type errors are left to validation, as for custom resources."""
        self.repeats = self.go == "v1.PodSpec" and not self.lenient
        """Whether many requests contain the same value of this type, so that results are worth remembering."""

    @property
    def fields(self) -> dict[str, Field]:
        """The fields of an object, or of a union that may be an object. Empty otherwise."""
        if self._fields is None:
            properties = self._schema.get("properties") or {}
            if self._schema.get("x-kubernetes-embedded-resource"):
                properties = {**_EMBEDDED, **properties, "metadata": _EMBEDDED["metadata"]}
            self._fields = {name: self._field(schema) for name, schema in properties.items()}
        return self._fields

    @property
    def element(self) -> "Shape":
        """The shape of a list's items or a map's values, or ANY if the schema does not specify it."""
        if self._element is None:
            inner = self._schema.get("items") if self.kind == "list" else self._schema.get("additionalProperties")
            self._element = self._compile(inner) if isinstance(inner, dict) else ANY
        return self._element

    @property
    def schema(self) -> Mapping[str, Any]:
        """The source schema, which CRD validation and defaulting also read."""
        return self._schema

    def _compile(self, schema: Mapping[str, Any]) -> "Shape":
        reference = schema.get("$ref")
        if reference:
            resolved = self._resolve(reference)
            if resolved.atomic and schema.get(_MAP_TYPE) == "granular":
                return Shape({**resolved.schema, _MAP_TYPE: "granular"}, self._resolve)
            return resolved
        if self.lenient and "x-lenient" not in schema:
            schema = {**schema, "x-lenient": True}
        return Shape(schema, self._resolve)

    def _field(self, schema: Mapping[str, Any]) -> Field:
        return Field(
            self._compile(schema),
            schema.get("x-presence", NONNULL),
            schema.get("x-kubernetes-patch-strategy", ""),
            schema.get("x-kubernetes-patch-merge-key", ""),
        )

    @property
    def always(self) -> tuple[tuple[str, Field], ...]:
        """Fields that are written even when the client left them out."""
        if self._always is None:
            self._always = tuple(
                (name, field) for name, field in self.fields.items() if field.presence in (ALWAYS, NULL)
            )
        return self._always

    @property
    def zero(self) -> Object:
        """The struct's Go zero value as JSON. It is shared, so do not modify it."""
        if self._zero is None:
            self._zero = zero_object(self)
        return self._zero

    def child(self, name: str) -> "Shape":
        """Return the shape of the value at this key of an object or map."""
        if self.kind == "object":
            field = self.fields.get(name)
            return field.shape if field is not None else ANY
        return self.element if self.kind == "map" else ANY

    def __repr__(self) -> str:
        return f"Shape({self.go or self.kind})"


def _kind(schema: Mapping[str, Any]) -> str:
    if schema.get("x-also-any"):
        return "any"
    if schema.get("x-kubernetes-int-or-string"):
        return "int-or-string"
    named = _NAMED_FORMATS.get(schema.get("format", ""))
    declared = schema.get("type")
    if named and (declared in (None, "string", "number") and not schema.get("x-lenient")):
        return named
    if declared in _SCALARS:
        return _SCALARS[declared]
    if declared == "array":
        return "list"
    if "properties" in schema or schema.get("x-kubernetes-embedded-resource"):
        return "object"
    if schema.get("additionalProperties"):
        return "map"
    if declared == "object" and not schema.get("x-kubernetes-preserve-unknown-fields") and schema.get("x-lenient"):
        return "object"
    return "any"


def _unresolvable(reference: str) -> "Shape":
    raise KeyError(reference)


ANY = Shape({}, _unresolvable)


def zero_object(shape: Shape) -> Object:
    """Return a struct's Go zero value as JSON: the fields that are always present, with empty lists as null."""
    obj: Object = {}
    for name, field in shape.fields.items():
        if field.presence in (ALWAYS, NULL):
            obj[name] = zero_value(field.shape) if field.presence == ALWAYS else None
    return obj


def zero_value(shape: Shape) -> Any:
    match shape.kind:
        case "object":
            return zero_object(shape)
        case "string" | "bytes":
            return ""
        case "integer" | "number" | "int-or-string":
            return 0
        case "boolean":
            return False
        case "quantity":
            return "0"
        case _:
            return None
