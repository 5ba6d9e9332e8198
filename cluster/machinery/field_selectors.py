"""
Field selectors: `status.phase=Running,spec.nodeName!=n1`.

This module implements only the syntax; each resource's strategy defines its selectable fields. Source:
k8s.io/apimachinery, pkg/fields.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field as attribute

from cluster.machinery.status_errors import BadRequest


@dataclass(frozen=True, slots=True)
class Term:
    field: str
    value: str
    equal: bool


@dataclass(frozen=True, slots=True)
class FieldSelector:
    """A conjunction of terms. A selector without terms selects everything."""

    terms: tuple[Term, ...] = ()
    _values: Mapping[tuple[str, bool], set[str]] = attribute(init=False, repr=False, compare=False)
    """The values of the terms by field and operator, so that the cost of a match does not depend on their number."""

    def __post_init__(self) -> None:
        values: dict[tuple[str, bool], set[str]] = {}
        for term in self.terms:
            values.setdefault((term.field, term.equal), set()).add(term.value)
        object.__setattr__(self, "_values", values)

    @staticmethod
    def parse(text: str) -> "FieldSelector":
        """Raises BadRequest for a term without an operator or with a bad escape."""
        return FieldSelector(tuple(_parse_term(term) for term in _split_terms(text) if term))

    def matches(self, fields: Mapping[str, str]) -> bool:
        """
        Return whether all terms match. `fields` has the object's selectable fields; a missing one counts as empty.
        """
        for (name, equal), values in self._values.items():
            if (fields.get(name, "") in values) is not equal or (equal and len(values) > 1):
                return False
        return True

    def exact(self, field: str) -> str | None:
        """Return the exact value that the selector requires for a field, if any, for index lookups."""
        return next((term.value for term in self.terms if term.equal and term.field == field), None)

    @property
    def empty(self) -> bool:
        return not self.terms

    def __str__(self) -> str:
        return ",".join(f"{t.field}{'=' if t.equal else '!='}{_escape(t.value)}" for t in self.terms)


def _split_terms(text: str) -> list[str]:
    """Split at commas, except escaped ones."""
    if "\\" not in text:
        return text.split(",")
    terms, start, escaped = [], 0, False
    for position, character in enumerate(text):
        if escaped:
            escaped = False
        elif character == "\\":
            escaped = True
        elif character == ",":
            terms.append(text[start:position])
            start = position + 1
    return [*terms, text[start:]]


def _parse_term(text: str) -> Term:
    for position in range(len(text)):
        for operator in ("!=", "==", "="):
            if text.startswith(operator, position):
                value = _unescape(text[position + len(operator) :])
                return Term(text[:position], value, operator != "!=")
    raise BadRequest(f"invalid selector: '{text}'; can't understand '{text}'")


def _unescape(value: str) -> str:
    if not any(special in value for special in "\\,="):
        return value
    out, escaped = [], False
    for character in value:
        if escaped:
            if character not in "\\,=":
                raise BadRequest(f"invalid field selector: invalid escape sequence: \\{character}")
            out.append(character)
            escaped = False
        elif character == "\\":
            escaped = True
        elif character in ",=":
            raise BadRequest(f"invalid field selector: unescaped character in value: {ord(character)}")
        else:
            out.append(character)
    if escaped:
        raise BadRequest("invalid field selector: invalid escape sequence: \\")
    return "".join(out)


def _escape(value: str) -> str:
    return "".join(f"\\{character}" if character in "\\,=" else character for character in value)
