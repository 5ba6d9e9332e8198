"""
Convert between YAML and JSON values, with the YAML 1.1 typing of upstream's library: `y` is true, `010` is eight, and a
date stays a string.

Values are built from parser events instead of PyYAML's loader, whose recursive C composer crashes the process on 60 kB
of `[`, and which cannot count nodes to detect an alias bomb. Source: sigs.k8s.io/yaml, which converts YAML to JSON
before decoding.
"""

import base64
import math
import re
from collections.abc import Iterator
from typing import Any

import msgspec
import orjson
import yaml

ALIAS_LIMIT = 100
NODE_LIMIT = 200_000
"""The maximum number of nodes after alias expansion."""
ALIASED_TEXT_LIMIT = 3 << 20
"""The maximum number of characters that aliases may add."""
_DUPLICATE_LIMIT = 100

_KEYWORDS: dict[str, Any] = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE"), False),
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
    **dict.fromkeys((".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"), math.inf),
    **dict.fromkeys(("-.inf", "-.Inf", "-.INF"), -math.inf),
}
_INTEGER = re.compile(r"[+-]?(0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO]?[0-7]+|0|[1-9][0-9]*)", re.ASCII)
_FLOAT = re.compile(r"[+-]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?", re.ASCII)
_MERGE = "<<"
_SHORT_TAG = "tag:yaml.org,2002:"
_WIDTH = 1 << 20


def load(data: bytes, depth_limit: int) -> tuple[Any, list[str]]:
    """Return the first document and the strict decoding errors for its duplicate keys. Raises ValueError."""
    builder = _Builder(depth_limit)
    try:
        for event in yaml.parse(data, Loader=yaml.CSafeLoader):
            if builder.take(event):
                break
    except yaml.YAMLError as error:
        raise ValueError(f"error converting YAML to JSON: yaml: {_describe_error(error)}") from None
    errors = builder.duplicates
    document = orjson.loads(orjson.dumps(builder.document)) if builder.aliases else builder.document
    return document, ["yaml: unmarshal errors:\n" + "\n".join(errors)] if errors else []


def load_all(data: bytes, depth_limit: int) -> Iterator[Any]:
    """Yield every document. Raises ValueError, also for a duplicate key."""
    builder = _Builder(depth_limit)
    try:
        for event in yaml.parse(data, Loader=yaml.CSafeLoader):
            if builder.take(event):
                if builder.duplicates:
                    raise ValueError(f"yaml: {builder.duplicates[0].strip()}")
                yield orjson.loads(orjson.dumps(builder.document)) if builder.aliases else builder.document
                builder = _Builder(depth_limit)
    except yaml.YAMLError as error:
        raise ValueError(f"yaml: {_describe_error(error)}") from None


def dump(value: Any, *, sort_keys: bool = True) -> str:
    """Serialize a JSON value as YAML. Lines are not folded, and multi-line strings use block style."""
    return yaml.dump(
        value, Dumper=_Dumper, default_flow_style=False, allow_unicode=True, width=_WIDTH, sort_keys=sort_keys
    )


def dump_in_parts(data: bytes) -> Iterator[str]:
    """Convert JSON to YAML like `dump`. A list is converted one item at a time, which needs far less memory."""
    fields = msgspec.json.decode(data, type=dict[str, msgspec.Raw]) if data[:1] == b"{" else {}
    listed = bytes(fields.pop("items", b""))
    if not listed.startswith(b"[{"):
        yield dump(orjson.loads(data))
        return
    rest = {name: orjson.loads(bytes(value)) for name, value in fields.items()}
    if before := {name: value for name, value in rest.items() if name < "items"}:
        yield _dump_part(before)
    yield "items:\n"
    for item in msgspec.json.decode(listed, type=list[msgspec.Raw]):
        yield _dump_part([orjson.loads(bytes(item))])
    if after := {name: value for name, value in rest.items() if name > "items"}:
        yield dump(after)


def _dump_part(value: Any) -> str:
    """Omit the document end marker that follows a text with trailing blank lines."""
    text = dump(value)
    return text.removesuffix("...\n") if text.endswith("\n...\n") else text


class _Dumper(yaml.CSafeDumper):
    def ignore_aliases(self, data: Any) -> bool:
        return True


def _text_node(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    """Quote strings such as `y` and `1e3`, which PyYAML leaves plain but upstream reads as other types."""
    style = "|" if "\n" in text else None if isinstance(resolve(text), str) and text != _MERGE else '"'
    return dumper.represent_scalar(f"{_SHORT_TAG}str", text, style=style)


_Dumper.add_representer(str, _text_node)


def _describe_error(error: yaml.YAMLError) -> str:
    mark = getattr(error, "problem_mark", None)
    problem = getattr(error, "problem", None) or getattr(error, "reason", None) or "control characters are not allowed"
    return f"line {mark.line + 1}: {problem}" if mark is not None else str(problem)


class _Collection:
    """A mapping or sequence that is being filled."""

    __slots__ = ("anchor", "is_map", "is_merge", "key", "merged", "nodes", "text_before", "value")

    def __init__(self, *, is_map: bool, anchor: str | None, text_before: int) -> None:
        self.text_before = text_before
        self.is_map = is_map
        self.anchor = anchor
        self.value: Any = {} if is_map else []
        self.key: str | None = None
        self.is_merge = False
        """Whether the key is `<<`, without quotes."""
        self.merged: list[Any] = []
        self.nodes = 1


class _Builder:
    """Builds a document from parser events. `document` is complete once `take` returns True."""

    def __init__(self, depth_limit: int) -> None:
        self.document: Any = None
        self.duplicates: list[str] = []
        self._depth_limit = depth_limit
        self._open: list[_Collection] = []
        self._anchors: dict[str, tuple[Any, int, int]] = {}
        """The value, and its number of nodes and characters."""
        self._text = 0
        """The number of characters in all scalars so far, after alias expansion."""
        self._aliased_text = 0
        self.aliases = 0
        self._nodes = 0

    def take(self, event: Any) -> bool:
        if isinstance(event, yaml.ScalarEvent):
            self._scalar(event)
        elif isinstance(event, (yaml.MappingStartEvent, yaml.SequenceStartEvent)):
            if len(self._open) >= self._depth_limit:
                raise ValueError("error converting YAML to JSON: yaml: exceeded max depth")
            self._count(1)
            self._open.append(
                _Collection(
                    is_map=isinstance(event, yaml.MappingStartEvent), anchor=event.anchor, text_before=self._text
                )
            )
        elif isinstance(event, (yaml.MappingEndEvent, yaml.SequenceEndEvent)):
            self._close()
        elif isinstance(event, yaml.AliasEvent):
            self._alias(event)
        return isinstance(event, yaml.DocumentEndEvent)

    def _count(self, nodes: int) -> None:
        self._nodes += nodes
        if self._nodes > NODE_LIMIT:
            raise ValueError("error converting YAML to JSON: yaml: document contains excessive aliasing")

    def _scalar(self, event: Any) -> None:
        self._count(1)
        plain = event.implicit[0] and event.style in (None, "")
        value = event.value if not plain else resolve(event.value)
        if event.tag:
            value = _tagged(event.tag, event.value, value)
        if isinstance(value, float) and not math.isfinite(value):
            raise ValueError(f"error converting YAML to JSON: json: unsupported value: {event.value}")
        self._text += len(event.value)
        if event.anchor:
            self._anchors[event.anchor] = (value, 1, len(event.value))
        self._add(value, 1, event.start_mark.line + 1, is_merge=plain and value == _MERGE)

    def _alias(self, event: Any) -> None:
        self.aliases += 1
        if event.anchor not in self._anchors:
            raise ValueError(f"error converting YAML to JSON: yaml: unknown anchor '{event.anchor}' referenced")
        value, nodes, text = self._anchors[event.anchor]
        self._text += text
        self._aliased_text += text
        if self.aliases > ALIAS_LIMIT or self._aliased_text > ALIASED_TEXT_LIMIT:
            raise ValueError("error converting YAML to JSON: yaml: document contains excessive aliasing")
        self._count(nodes)
        self._add(value, nodes, event.start_mark.line + 1)

    def _close(self) -> None:
        closed = self._open.pop()
        for source in closed.merged:
            for key, value in source.items():
                closed.value.setdefault(key, value)
        if closed.anchor:
            self._anchors[closed.anchor] = (closed.value, closed.nodes, self._text - closed.text_before)
        self._add(closed.value, closed.nodes, 0)

    def _add(self, value: Any, nodes: int, line: int, *, is_merge: bool = False) -> None:
        if not self._open:
            self.document = value
            return
        parent = self._open[-1]
        parent.nodes += nodes
        if not parent.is_map:
            parent.value.append(value)
        elif parent.key is None:
            parent.key, parent.is_merge = _key(value), is_merge
            if parent.key in parent.value and len(self.duplicates) < _DUPLICATE_LIMIT:
                self.duplicates.append(f'  line {line}: key "{parent.key}" already set in map')
        else:
            if parent.is_merge:
                parent.merged += _merge_sources(value)
            else:
                parent.value[parent.key] = value
            parent.key = None


def _merge_sources(value: Any) -> list[Any]:
    sources = value if isinstance(value, list) else [value]
    if not all(isinstance(source, dict) for source in sources):
        raise ValueError("error converting YAML to JSON: yaml: map merge requires map or sequence of maps as the value")
    return sources


def _key(value: Any) -> str:
    """Convert a scalar map key to a string, as upstream does, because JSON keys must be strings."""
    match value:
        case str():
            return value
        case bool():
            return "true" if value else "false"
        case int() | float():
            return str(value)
        case None:
            return "null"
        case _:
            raise ValueError("error converting YAML to JSON: yaml: invalid map key")


def resolve(text: str) -> Any:
    """The value of a plain scalar."""
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if text[0] not in "+-.0123456789":
        return text
    digits = text.replace("_", "")
    if _INTEGER.fullmatch(digits):
        return _integer(digits)
    if _FLOAT.fullmatch(digits) and any(character.isdigit() for character in digits):
        return float(digits)
    return text


def _integer(text: str) -> int | float:
    sign, digits = (-1, text[1:]) if text[0] == "-" else (1, text.lstrip("+"))
    prefix = digits[:2].lower()
    if prefix in ("0x", "0b", "0o"):
        value = int(digits[2:], {"0x": 16, "0b": 2, "0o": 8}[prefix])
    elif len(digits) > 1 and digits[0] == "0":
        value = int(digits, 8)
    elif len(digits) > 40:
        return float(text)
    else:
        value = int(digits)
    if value.bit_length() > 1023:
        return sign * math.inf
    return sign * value if -(2**63) <= sign * value < 2**64 else float(sign * value)


def _tagged(tag: str, text: str, resolved: Any) -> Any:
    """The few tags upstream's library honours; others are ignored."""
    match tag.removeprefix(_SHORT_TAG):
        case "str" | "!":
            return text
        case "binary":
            try:
                return base64.b64decode(text).decode()
            except ValueError:
                raise ValueError(
                    "error converting YAML to JSON: yaml: !!binary value contains invalid base64 data"
                ) from None
        case "int" | "float" | "bool" | "null":
            return resolve(text)
        case _:
            return resolved
