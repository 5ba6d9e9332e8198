"""
Parse YAML into plain values, with the line and column of each.

This is the only inventory parser. It limits size, nesting, values and aliases before and while building the tree,
because PyYAML's recursive C composer crashes on 60 kB of `[`, and nested aliases expand without bound.
"""

import json
from dataclasses import dataclass, field, replace

import yaml

from inventory.errors import FieldError, Path

MAX_BYTES = 1024 * 1024
MAX_DEPTH = 32
MAX_VALUES = 100_000
MAX_ALIASES = 100
_TOO_DEEP = f"values are nested more than {MAX_DEPTH} deep"

Value = str | int | float | bool | None | list["Value"] | dict[str, "Value"]


@dataclass(slots=True)
class Document:
    """A parsed document: its value, the position of each part, and its syntax errors."""

    value: Value = None
    marks: dict[Path, tuple[int, int]] = field(default_factory=dict)
    """Path -> (line, column), starting at 1. A mapping value has the position of its key."""
    faults: list[FieldError] = field(default_factory=list)

    def place(self, path: Path) -> tuple[int, int]:
        """Return the position of the path, or of its nearest ancestor that appears in the file."""
        while path not in self.marks and path:
            path = path[:-1]
        return self.marks.get(path, (1, 1))


def parse(text: str) -> Document:
    """Parse a document. Invalid input is reported in `faults` instead of raising; a malformed document has no value."""
    if fault := _unsafe(text):
        return Document(faults=[fault])
    try:
        node = yaml.compose(text, Loader=yaml.CSafeLoader)
    except (yaml.YAMLError, ValueError) as error:
        return Document(faults=[_syntax_error(error, text)])
    if node is None:
        return Document(faults=[FieldError((), "the file is empty", 1, 1)])
    return _Builder().build(node)


def to_yaml(value: Value) -> str:
    """Return a document that `parse` reads as this value. It has no aliases, whose number `parse` limits."""
    return yaml.safe_dump(json.loads(json.dumps(value)), sort_keys=False, allow_unicode=True, width=120)


def _unsafe(text: str) -> FieldError | None:
    size = len(text.encode(errors="surrogatepass"))
    if size > MAX_BYTES:
        return FieldError((), f"the file has {size} bytes, more than {MAX_BYTES}", 1, 1)
    depth = aliases = documents = 0
    try:
        for event in yaml.parse(text, Loader=yaml.CSafeLoader):
            mark = event.start_mark
            location = (mark.line + 1, mark.column + 1) if mark is not None else (1, 1)
            if isinstance(event, yaml.CollectionStartEvent):
                depth += 1
            elif isinstance(event, yaml.CollectionEndEvent):
                depth -= 1
            elif isinstance(event, yaml.AliasEvent):
                aliases += 1
            elif isinstance(event, yaml.DocumentStartEvent):
                documents += 1
            if depth > MAX_DEPTH:
                return FieldError((), _TOO_DEEP, *location)
            if aliases > MAX_ALIASES:
                return FieldError((), f"there are more than {MAX_ALIASES} aliases", *location)
            if documents > 1:
                return FieldError((), "the file has more than one YAML document", *location)
    except (yaml.YAMLError, ValueError) as error:
        return _syntax_error(error, text)
    return None


def _syntax_error(error: Exception, text: str) -> FieldError:
    if isinstance(error, yaml.MarkedYAMLError) and error.problem_mark is not None:
        message = " ".join(part for part in (error.context, error.problem) if part)
        message = _TOO_DEEP if "maximum nesting depth" in message else f"invalid YAML: {message}"  # libyaml's own limit
        lines = text.split("\n")[: error.problem_mark.line + 1]
        if spaced := [number for number, line in enumerate(lines, 1) if "\xa0" in line]:
            message += f"; line {spaced[-1]} has a no-break space, which YAML does not read as a space"
        elif "\t" in lines[-1]:
            message += "; indent with spaces instead of tabs"
        return FieldError((), message, error.problem_mark.line + 1, error.problem_mark.column + 1)
    return FieldError((), f"invalid YAML: {error}", 1, 1)


class _Builder:
    """Converts the nodes of one document. Counts the values it creates, because an alias is expanded at every use."""

    def __init__(self) -> None:
        self._document = Document()
        self._values = 0

    def build(self, root: yaml.Node) -> Document:
        value = self._value(root, ())
        return replace(self._document, value=None if self._values > MAX_VALUES else value)

    def _add_error(self, path: Path, node: yaml.Node, message: str) -> None:
        mark = node.start_mark
        self._document.faults.append(FieldError(path, message, mark.line + 1, mark.column + 1))

    def _value(self, node: yaml.Node, path: Path) -> Value:
        self._values += 1
        self._document.marks.setdefault(path, (node.start_mark.line + 1, node.start_mark.column + 1))
        if self._values > MAX_VALUES:
            if self._values == MAX_VALUES + 1:
                self._add_error(path, node, f"there are more than {MAX_VALUES} values")
            return None
        if isinstance(node, yaml.MappingNode):
            return self._mapping(node, path)
        if isinstance(node, yaml.SequenceNode):
            return [self._value(item, (*path, number)) for number, item in enumerate(node.value)]
        return self._scalar(node, path)

    def _mapping(self, node: yaml.MappingNode, path: Path) -> dict[str, Value]:
        mapping: dict[str, Value] = {}
        for key_node, value_node in node.value:
            if not isinstance(key_node, yaml.ScalarNode):
                self._add_error(path, key_node, "a key must be a string")
                continue
            key = str(key_node.value)
            key_path = (*path, key)
            if key in mapping:
                self._add_error(key_path, key_node, "duplicate key")
                continue
            self._document.marks[key_path] = (key_node.start_mark.line + 1, key_node.start_mark.column + 1)
            mapping[key] = self._value(value_node, key_path)
        return mapping

    def _scalar(self, node: yaml.Node, path: Path) -> Value:
        kind = node.tag.rpartition(":")[2]
        text = str(node.value)
        if kind == "null":
            return None
        if kind == "bool":
            return text.lower() in ("true", "yes", "on")
        if kind not in ("int", "float"):
            return text  # also for dates and custom tags
        try:
            return int(text.replace("_", ""), 0) if kind == "int" else float(text.replace("_", ""))
        except ValueError:
            return text
