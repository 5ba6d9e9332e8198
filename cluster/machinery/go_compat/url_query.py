"""
Decodes the query of a URL and converts its values. Every server reads its request options through this module.

Source: Go's net/url (ParseQuery); k8s.io/apimachinery, pkg/runtime/conversion.go and pkg/apis/meta/v1/conversion.go.
"""

import datetime
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from urllib.parse import unquote_plus, urlencode

from cluster.machinery.field_errors import quoted
from cluster.machinery.status_errors import BadRequest
from cluster.machinery.timestamps import parse_time

_MALFORMED = re.compile(r";|%(?![0-9A-Fa-f]{2})")
_INT64_DIGITS = 19
_PORT_LIMIT = 65535
_TRUE_WORDS = frozenset({"1", "t", "T", "true", "TRUE", "True"})


class Query(Mapping[str, str]):
    """Decoded parameters. As a mapping, it has the first value of each, which is what upstream reads."""

    __slots__ = ("_values", "malformed")

    def __init__(self, pairs: Iterable[tuple[str, str]] = (), malformed: Sequence[str] = ()) -> None:
        self._values: dict[str, list[str]] = {}
        for name, value in pairs:
            self._values.setdefault(name, []).append(value)
        self.malformed = malformed
        """The parameters that were dropped, as in Go, because they have a semicolon or an invalid escape."""

    @staticmethod
    def parse(text: str) -> "Query":
        """Decode the part of a URL after the question mark. A parameter without `=` has an empty value."""
        pairs, malformed = [], []
        for parameter in filter(None, text.split("&")):
            if _MALFORMED.search(parameter):
                malformed.append(parameter)
            else:
                name, _, value = parameter.partition("=")
                pairs.append((_unescape(name), _unescape(value)))
        return Query(pairs, malformed)

    def __getitem__(self, name: str) -> str:
        return self._values[name][0]

    def __contains__(self, name: object) -> bool:
        return name in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def text(self, name: str) -> str:
        """Return the first value, or an empty string if the parameter is absent."""
        values = self._values.get(name)
        return values[0] if values else ""

    def texts(self, name: str) -> list[str]:
        """Return all values of a parameter that may be repeated."""
        return list(self._values.get(name, ()))

    def flag(self, name: str) -> bool:
        """Return true if the parameter is present, even if empty, unless it is 0 or `false` in any case."""
        values = self._values.get(name)
        return values is not None and values[0] != "0" and values[0].casefold() != "false"

    def optional_flag(self, name: str) -> bool | None:
        return self.flag(name) if name in self._values else None

    def is_true(self, name: str) -> bool:
        """Return whether the value is true for Go's strconv.ParseBool, which upstream uses for `pretty`."""
        return self.text(name) in _TRUE_WORDS

    def integer(self, name: str) -> int | None:
        """Return a 64-bit integer, or None if the parameter is absent. Raises BadRequest, also if it is empty."""
        if name not in self._values:
            return None
        text = self[name]
        number = _number(text)
        if number is None or not -(1 << 63) <= number < 1 << 63:
            raise BadRequest(_number_error("ParseInt", text, number))
        return number

    def ports(self, name: str) -> list[int]:
        """Return the port numbers in all values, each a list with commas. Raises BadRequest."""
        ports = []
        for text in (text for value in self.texts(name) for text in value.split(",")):
            number = None if text.startswith(("+", "-")) else _number(text)
            if number is None or number > _PORT_LIMIT:
                raise BadRequest(f"cannot convert to []int32: {_number_error('ParseUint', text, number)}")
            ports.append(number)
        return ports

    def time(self, name: str) -> datetime.datetime | None:
        """Return a time, or None if the parameter is absent. An empty value is the earliest time. Raises BadRequest."""
        if name not in self._values:
            return None
        if self[name] in ("", "null"):
            return datetime.datetime.min.replace(tzinfo=datetime.UTC)
        try:
            return parse_time(self[name])
        except ValueError as error:
            raise BadRequest(str(error)) from None

    def changed(self, **values: str | None) -> "Query":
        """Return a copy with other values for these parameters. None removes a parameter."""
        kept = [(name, value) for name, value in self._pairs() if name not in values]
        return Query([*kept, *((name, value) for name, value in values.items() if value is not None)], self.malformed)

    def encode(self) -> str:
        return urlencode(self._pairs())

    def _pairs(self) -> list[tuple[str, str]]:
        return [(name, value) for name, values in self._values.items() for value in values]


def _unescape(text: str) -> str:
    """Decode escapes. Bytes that are not UTF-8 become U+FFFD, whether they were escaped or not."""
    return unquote_plus(text if text.isascii() else text.encode(errors="surrogateescape").decode(errors="replace"))


def _number(text: str) -> int | None:
    """Parse a decimal number. One with too many digits is shortened to one that is still out of range."""
    sign, digits = (text[0], text[1:]) if text.startswith(("+", "-")) else ("", text)
    if not (digits.isascii() and digits.isdigit()):
        return None
    return int(sign + (digits.lstrip("0")[: _INT64_DIGITS + 1] or "0"))


def _number_error(function: str, text: str, number: int | None) -> str:
    return f"strconv.{function}: parsing {quoted(text)}: {'invalid syntax' if number is None else 'value out of range'}"
