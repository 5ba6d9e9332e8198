"""
The small part of JSONPath that definitions use: printer columns, selectable fields, where replicas are.

`.spec.crew`, `.status.conditions[?(@.type=="Ready")].status`, `.spec.masts[0].n`, `.metadata.annotations.a\\.b/c`.
Source: k8s.io/client-go, util/jsonpath.
"""

import re
from collections.abc import Callable, Iterable
from typing import Any

from cluster.machinery.json_values import json_equal
from cluster.machinery.memo import MIB, memoized

Step = Callable[[Any], Iterable[Any]]

_NAME = re.compile(r"\.?((?:\\.|[^.\[\]\\])+)")
_INDEX = re.compile(r"\[\s*(-?\d+)\s*\]")
_SLICE = re.compile(r"\[\s*+(-?\d*)\s*:\s*+(-?\d*)\s*\]")
_ALL = re.compile(r"\[\s*\*\s*\]|\.\*")
_KEY = re.compile(r"""\[\s*(?:'((?:\\.|[^'\\])*)'|"((?:\\.|[^"\\])*)")\s*\]""")
_FILTER = re.compile(
    r"""\[\?\(\s*@\.((?:\\.|[^=!<>\s)\\])+?)\s*(?:(==|!=|<=|>=|<|>)\s*("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[^\s)]+)\s*)?\)\]"""
)


class BadPathError(ValueError):
    """The string is not a supported JSONPath."""


@memoized("json_paths", 2 * MIB)
def parse(text: str) -> tuple[Step, ...]:
    """Parse a path into steps. Raises BadPathError."""
    rest, steps = text.strip(), list[Step]()
    if rest.startswith("{") and rest.endswith("}"):
        rest = rest[1:-1]
    rest = rest.removeprefix("$")
    while rest:
        for pattern, make in _FORMS:
            if match := pattern.match(rest):
                steps.append(make(match))
                rest = rest[match.end() :]
                break
        else:
            raise BadPathError(f"cannot parse the path {text!r} at {rest!r}")
    return tuple(steps)


def find(path: str, value: Any) -> list[Any]:
    """All values at the path; none where a part of it is absent."""
    selected = [value]
    for step in parse(path):
        selected = [inner for outer in selected for inner in step(outer)]
    return selected


def simple_names(path: str) -> tuple[str, ...]:
    """`.spec.crew` -> ("spec", "crew"): for paths that can be written to. Raises BadPathError."""
    if not path.startswith(".") or "[" in path or ".." in path or len(path) < 2:
        raise BadPathError(f"the path {path!r} is not a chain of field names")
    return tuple(path[1:].split("."))


def _unescaped(text: str) -> str:
    return re.sub(r"\\(.)", r"\1", text)


def _member(name: str) -> Step:
    return lambda value: (value[name],) if isinstance(value, dict) and name in value else ()


def _index(match: re.Match[str]) -> Step:
    at = int(match[1])
    return lambda value: value[at : at + 1 or None] if isinstance(value, list) else ()


def _slice(match: re.Match[str]) -> Step:
    part = slice(int(match[1]) if match[1] else None, int(match[2]) if match[2] else None)
    return lambda value: value[part] if isinstance(value, list) else ()


def _all_children(value: Any) -> Iterable[Any]:
    if isinstance(value, dict):
        return list(value.values())
    return value if isinstance(value, list) else ()


_COMPARE: dict[str, Callable[[Any, Any], bool]] = {
    "==": json_equal,
    "!=": lambda left, right: not json_equal(left, right),
    "<": lambda left, right: bool(left < right),
    ">": lambda left, right: bool(left > right),
    "<=": lambda left, right: bool(left <= right),
    ">=": lambda left, right: bool(left >= right),
}


def _filter(match: re.Match[str]) -> Step:
    inner, operator, literal = parse("." + match[1]), match[2], match[3]
    wanted = _literal(literal) if operator else None

    def keep(item: Any) -> bool:
        values = [item]
        for step in inner:
            values = [deeper for value in values for deeper in step(value)]
        if not operator or not values:
            return bool(values)
        try:
            return _COMPARE[operator](values[0], wanted)
        except TypeError:
            return False

    return lambda value: [item for item in _all_children(value) if keep(item)]


def _literal(text: str) -> Any:
    if text[0] in "\"'":
        return _unescaped(text[1:-1])
    if text in ("true", "false"):
        return text == "true"
    try:
        return float(text)
    except ValueError:
        raise BadPathError(f"{text!r} in a filter is neither a number nor a quoted string") from None


_FORMS: tuple[tuple[re.Pattern[str], Callable[[re.Match[str]], Step]], ...] = (
    (_ALL, lambda match: _all_children),
    (_FILTER, _filter),
    (_INDEX, _index),
    (_SLICE, _slice),
    (_KEY, lambda match: _member(_unescaped(match[1] or match[2] or ""))),
    (_NAME, lambda match: _member(_unescaped(match[1]))),
)
