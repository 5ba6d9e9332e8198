"""
Label selectors, as strings (`app in (a,b),!canary`) and as LabelSelector objects, and label validation.

Source: k8s.io/apimachinery, pkg/labels/selector.go. Error messages match upstream.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from cluster.machinery import field_errors, names
from cluster.machinery.field_errors import FieldError, quoted
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest

ANNOTATIONS_LIMIT = 256 * 1024
_BINARY_OPERATORS = "in, notin, =, ==, !=, gt, lt"
_TOKEN = re.compile(r"[ \t\r\n]*([=!]=|[=!<>(),]|[^=!(),<> \t\r\n]+|$)")
_SYMBOLS = frozenset(["=", "==", "!=", "!", ">", "<", "(", ")", ","])
_INTEGER = re.compile(r"[+-]?[0-9]+", re.ASCII)
_FEW = 8
"""The number of requirements up to which checking each is faster than looking them up by key."""
Labels = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Requirement:
    key: str
    operator: str
    """in, notin, exists, !, gt or lt; the equality signs are `in` and `notin` of one value."""
    values: frozenset[str] = frozenset()

    def matches(self, labels: Labels) -> bool:
        value = labels.get(self.key)
        match self.operator:
            case "in":
                return value is not None and value in self.values
            case "notin":
                return value is None or value not in self.values
            case "exists":
                return value is not None
            case "!":
                return value is None
            case _:
                return value is not None and self._compares(value)

    def _compares(self, value: str) -> bool:
        if not _is_int64(value):
            return False
        bound = int(next(iter(self.values)))
        return int(value) > bound if self.operator == "gt" else int(value) < bound

    def __str__(self) -> str:
        if self.operator == "exists":
            return self.key
        if self.operator == "!":
            return f"!{self.key}"
        listed = ",".join(sorted(self.values))
        if self.operator in ("gt", "lt"):
            return f"{self.key}{'>' if self.operator == 'gt' else '<'}{listed}"
        if len(self.values) == 1:
            return f"{self.key}{'=' if self.operator == 'in' else '!='}{listed}"
        return f"{self.key} {self.operator} ({listed})"


class _ByKey:
    """Many requirements, indexed so that the cost of a match depends only on the number of labels."""

    def __init__(self, requirements: Iterable[Requirement]) -> None:
        groups: dict[tuple[str, str], list[frozenset[str]]] = {}
        for term in requirements:
            groups.setdefault((term.key, term.operator), []).append(term.values)
        self._required = {key for key, operator in groups if operator not in ("notin", "!")}
        self._requirements: dict[str, list[Requirement]] = {}
        for (key, operator), sets in groups.items():
            values = frozenset.intersection(*sets) if operator == "in" else frozenset[str]().union(*sets)
            if operator in ("gt", "lt"):
                values = frozenset([max(values, key=int) if operator == "gt" else min(values, key=int)])
            self._requirements.setdefault(key, []).append(Requirement(key, operator, values))

    def matches(self, labels: Labels) -> bool:
        if len(self._required) > len(labels) or not all(key in labels for key in self._required):
            return False
        return all(term.matches(labels) for key in labels for term in self._requirements.get(key, ()))


@dataclass(frozen=True, slots=True)
class Selector:
    """A conjunction of requirements. With no requirements it selects everything, unless `nothing` is set."""

    requirements: tuple[Requirement, ...] = ()
    nothing: bool = False
    _equal: Mapping[str, str] = field(init=False, repr=False, compare=False)
    """The equality requirements, compared in one step because most selectors have no others."""
    _others: tuple[Requirement | _ByKey, ...] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        equal: dict[str, str] = {}
        others = []
        for requirement in self.requirements:
            single = next(iter(requirement.values)) if len(requirement.values) == 1 else None
            if requirement.operator == "in" and single is not None and requirement.key not in equal:
                equal[requirement.key] = single
            else:
                others.append(requirement)
        object.__setattr__(self, "_equal", equal)
        object.__setattr__(self, "_others", tuple(others) if len(others) <= _FEW else (_ByKey(others),))

    @staticmethod
    def parse(text: str) -> "Selector":
        """Parse a selector string. Raises BadRequest with upstream's message if it is invalid."""
        return Selector(tuple(_Parser(text).requirements())) if text else Selector()

    @staticmethod
    def from_labels(labels: Labels) -> "Selector":
        """Build a selector from a label map, such as the `selector` of a Service or ReplicationController."""
        return Selector(tuple(Requirement(key, "in", frozenset([value])) for key, value in labels.items()))

    def matches(self, labels: Labels | None) -> bool:
        if self.nothing:
            return False
        labels = labels or {}
        if not self._equal.items() <= labels.items():
            return False
        return not self._others or all(requirement.matches(labels) for requirement in self._others)

    @property
    def only_equal(self) -> Mapping[str, str] | None:
        """The required label values if the selector has only equality requirements, otherwise None."""
        return None if self._others or self.nothing else self._equal

    @property
    def empty(self) -> bool:
        """True when it selects everything."""
        return not self.requirements and not self.nothing

    def __str__(self) -> str:
        return ",".join(str(r) for r in sorted(self.requirements, key=lambda r: r.key))


NOTHING = Selector(nothing=True)


def selector_of(label_selector: Object | None) -> Selector:
    """
    Convert a LabelSelector object. None selects nothing; an empty object selects everything.

    Raises ValueError with upstream's message if the object is invalid.
    """
    if label_selector is None:
        return NOTHING
    equal = label_selector.get("matchLabels") or {}
    requirements = [requirement(key, "in", [value]) for key, value in sorted(equal.items())]
    operators = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!"}
    for expression in label_selector.get("matchExpressions") or ():
        operator = operators.get(expression.get("operator", ""))
        if operator is None:
            raise ValueError(f"{quoted(expression.get('operator', ''))} is not a valid label selector operator")
        requirements.append(requirement(expression.get("key", ""), operator, expression.get("values") or []))
    return Selector(tuple(requirements))


def validate_labels(labels: Any, path: str) -> list[FieldError]:
    """Validate the keys and values of a `labels` map."""
    errors = []
    for key, value in (labels or {}).items():
        errors += [field_errors.invalid(path, key, error) for error in names.qualified_name(key)]
        errors += [field_errors.invalid(path, value, error) for error in names.label_value(value)]
    return errors


def validate_annotations(annotations: Any, path: str) -> list[FieldError]:
    """Validate the keys and the total size of an `annotations` map."""
    errors = []
    size = 0
    for key, value in (annotations or {}).items():
        errors += [field_errors.invalid(path, key, error) for error in names.qualified_name(key.lower())]
        size += len(key.encode()) + len(value.encode())
    if size > ANNOTATIONS_LIMIT:
        errors.append(field_errors.too_long(path, ANNOTATIONS_LIMIT))
    return errors


def _is_int64(text: str) -> bool:
    return _INTEGER.fullmatch(text) is not None and len(text) < 21 and -(2**63) <= int(text) < 2**63


def requirement(key: str, operator: str, values: Iterable[str]) -> Requirement:
    """Build a validated requirement. Raises ValueError that lists all errors."""
    ordered = sorted(set(values))
    errors = [str(_key_error(key))] if names.qualified_name(key) else []
    if operator in ("in", "notin") and not ordered:
        errors.append(
            str(field_errors.invalid("values", ordered, "for 'in', 'notin' operators, values set can't be empty"))
        )
    if operator in ("exists", "!") and ordered:
        errors.append(
            str(field_errors.invalid("values", ordered, "values set must be empty for exists and does not exist"))
        )
    for index, value in enumerate(ordered):
        if operator in ("gt", "lt") and not _is_int64(value):
            text = "for 'Gt', 'Lt' operators, the value must be an integer"
            errors.append(str(field_errors.invalid(f"values[{index}]", value, text)))
        problems = names.label_value(value)
        if problems:
            errors.append(str(field_errors.invalid(f"values[{index}][{key}]", value, "; ".join(problems))))
    if errors:
        raise ValueError(errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]")
    return Requirement(key, operator, frozenset(ordered))


def _key_error(key: str) -> FieldError:
    return field_errors.invalid("key", key, "; ".join(names.qualified_name(key)))


def _tokens(text: str) -> list[str]:
    """Split a selector into tokens, followed by an empty string as the end marker."""
    tokens: list[str] = []
    position = 0
    while True:
        match = _TOKEN.match(text, position)
        if match is None or not match[1]:
            return [*tokens, ""]
        tokens.append(match[1])
        position = match.end()


class _Parser:
    """A recursive descent parser. `in` and `notin` are operators only where an operator is expected."""

    def __init__(self, text: str) -> None:
        self._tokens = _tokens(text)
        self._at = 0

    def requirements(self) -> list[Requirement]:
        parsed: list[Requirement] = []
        while True:
            word = self._peek()
            if not word:
                return parsed
            if word in _SYMBOLS and word != "!":
                raise BadRequest(f"found '{word}', expected: !, identifier, or 'end of string'")
            try:
                parsed.append(self._requirement())
            except ValueError as error:
                raise BadRequest(f"unable to parse requirement: {error}") from None
            separator = self._next()
            if not separator:
                return parsed
            if separator != ",":
                raise BadRequest(f"found '{separator}', expected: ',' or 'end of string'")
            after = self._peek()
            if not after or (after in _SYMBOLS and after != "!"):
                raise BadRequest(f"found '{after}', expected: identifier after ','")

    def _peek(self) -> str:
        return self._tokens[self._at]

    def _next(self) -> str:
        word = self._tokens[self._at]
        if word:
            self._at += 1
        return word

    def _requirement(self) -> Requirement:
        negated = self._peek() == "!"
        if negated:
            self._next()
        key = self._next()
        if not key or key in _SYMBOLS:
            raise ValueError(f"found '{key}', expected: identifier")
        if names.qualified_name(key):
            raise ValueError(str(_key_error(key)))
        if negated:
            return Requirement(key, "!")
        if self._peek() in ("", ","):
            return Requirement(key, "exists")
        sign = self._next()
        match sign:
            case "in" | "notin":
                return requirement(key, sign, self._values())
            case "=" | "==" | "!=" | ">" | "<":
                operator = {"!=": "notin", ">": "gt", "<": "lt"}.get(sign, "in")
                return requirement(key, operator, [self._exact_value()])
            case _:
                raise ValueError(f"found '{sign}', expected: {_BINARY_OPERATORS}")

    def _exact_value(self) -> str:
        if self._peek() in ("", ","):
            return ""
        value = self._next()
        if value in _SYMBOLS:
            raise ValueError(f"found '{value}', expected: identifier")
        return value

    def _values(self) -> list[str]:
        opening = self._next()
        if opening != "(":
            raise ValueError(f"found '{opening}' expected: '('")
        values: list[str] = []
        expects_value = True
        while True:
            word = self._next()
            if word == ")":
                return [*values, ""] if expects_value else values
            if word == ",":
                if expects_value:
                    values.append("")
                expects_value = True
            elif not word or word in _SYMBOLS:
                raise ValueError(f"found '{word}', expected: ',', or identifier")
            elif not expects_value:
                raise ValueError(f"found '{word}', expected: ',' or ')'")
            else:
                values.append(word)
                expects_value = False
