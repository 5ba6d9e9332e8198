"""
Quantities: `100m`, `1.5Gi`, `2e3`. Exact, and written as upstream writes them.

Source: k8s.io/apimachinery, pkg/api/resource. A value finer than a nano is rounded away from zero, as upstream does.
"""

import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Union

from cluster.machinery.memo import KIB, MIB, memoized

_SYNTAX = re.compile(r"([+-]?)(\d*)(?:\.(\d*))?([eE][+-]?\d+|[numkMGTPE]|[KMGTPE]i)?", re.ASCII)
_DECIMAL_EXPONENTS = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_BINARY_EXPONENTS = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
_NANOS = 10**9
_MAX_NANOS = (2**63 - 1) * _NANOS
_MAX_DIGITS = 4000
_SYNTAX_ERROR = "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"

DECIMAL_SI = "DecimalSI"
BINARY_SI = "BinarySI"
DECIMAL_EXPONENT = "DecimalExponent"

Amount = Union["Quantity", str, int, float, Decimal]


class QuantityError(ValueError):
    """The string is not a valid quantity. The message matches upstream."""


@dataclass(frozen=True, slots=True)
class Quantity:
    """An exact amount in nanounits, with the suffix format used to print it."""

    nanos: int
    form: str = DECIMAL_SI

    @staticmethod
    def parse(value: Amount) -> "Quantity":
        """Parse a string or a JSON number. Raises QuantityError."""
        if isinstance(value, Quantity):
            return value
        if isinstance(value, str):
            return _parse(value)
        if isinstance(value, bool) or not isinstance(value, (int, float, Decimal)):
            raise QuantityError(_SYNTAX_ERROR)
        return _parse(repr(value) if not isinstance(value, Decimal) else str(value))

    def __add__(self, other: "Quantity") -> "Quantity":
        """Return the sum in the left operand's format, or in the right one's if the left is zero."""
        return Quantity(self.nanos + other.nanos, self.form if self.nanos else other.form)

    def __sub__(self, other: "Quantity") -> "Quantity":
        return Quantity(self.nanos - other.nanos, self.form if self.nanos else other.form)

    def __neg__(self) -> "Quantity":
        return Quantity(-self.nanos, self.form)

    def __lt__(self, other: "Quantity") -> bool:
        return self.nanos < other.nanos

    def __le__(self, other: "Quantity") -> bool:
        return self.nanos <= other.nanos

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Quantity) and self.nanos == other.nanos

    def __hash__(self) -> int:
        return hash(self.nanos)

    def __bool__(self) -> bool:
        return self.nanos != 0

    @property
    def value(self) -> int:
        """The amount in integer units, rounded up, such as bytes of memory or a number of Pods."""
        return -(-self.nanos // _NANOS)

    @property
    def milli(self) -> int:
        """Thousandths, rounded up: millicores."""
        return -(-self.nanos // 10**6)

    @property
    def decimal(self) -> Decimal:
        return Decimal(self.nanos).scaleb(-9)

    def __str__(self) -> str:
        """Return the canonical form: the largest suffix that needs no fraction."""
        if not self.nanos:
            return "0"
        sign, nanos = ("-", -self.nanos) if self.nanos < 0 else ("", self.nanos)
        # Binary suffixes cannot express fractions or values below 1024, so upstream falls back to decimal ones.
        if self.form == BINARY_SI and nanos >= 1024 * _NANOS and nanos % _NANOS == 0:
            return sign + _binary(nanos // _NANOS)
        return sign + _decimal(nanos, exponent_form=self.form == DECIMAL_EXPONENT)


def _binary(units: int) -> str:
    suffix = ""
    for name in _BINARY_EXPONENTS:
        if units % 1024:
            break
        units //= 1024
        suffix = name
    return f"{units}{suffix}"


def _decimal(nanos: int, *, exponent_form: bool) -> str:
    exponent = -9
    while nanos % 1000 == 0 and exponent < 18:
        nanos //= 1000
        exponent += 3
    if exponent_form:
        return f"{nanos}e{exponent}" if exponent else str(nanos)
    return str(nanos) + next(name for name, value in _DECIMAL_EXPONENTS.items() if value == exponent)


@memoized("quantities", 1 * MIB, entry_limit=KIB)
def _parse(text: str) -> Quantity:
    match = _SYNTAX.fullmatch(text)
    if match is None or not (match[2] or match[3]) or len(text) > _MAX_DIGITS:
        raise QuantityError(_SYNTAX_ERROR)
    sign, integer_part, fraction, suffix = match[1], match[2], match[3] or "", match[4] or ""
    form = DECIMAL_SI
    numerator, denominator = int(integer_part + fraction or "0"), 10 ** len(fraction)
    if suffix in _BINARY_EXPONENTS:
        form = BINARY_SI
        numerator <<= _BINARY_EXPONENTS[suffix]
    else:
        if suffix in _DECIMAL_EXPONENTS:
            exponent = _DECIMAL_EXPONENTS[suffix]
        else:
            form, exponent = DECIMAL_EXPONENT, int(suffix[1:])
            if abs(exponent) > _MAX_DIGITS:
                raise QuantityError("unable to parse quantity's suffix")
        numerator, denominator = numerator * 10 ** max(exponent, 0), denominator * 10 ** max(-exponent, 0)
    nanos = -(-numerator * _NANOS // denominator)
    nanos = min(nanos, _MAX_NANOS)
    return Quantity(-nanos if sign == "-" else nanos, form)


@memoized("canonical_quantities", 1 * MIB, entry_limit=KIB)
def _canonical(text: str) -> str:
    return str(_parse(text))


def canonical(value: str | int | float) -> str:
    """Return the canonical form that the API returns: `0.5` becomes `500m`. Raises QuantityError."""
    return _canonical(value) if isinstance(value, str) else str(Quantity.parse(value))


@memoized("resource_amounts", 1 * MIB, entry_limit=KIB)
def _resource_amount(text: str) -> str:
    parsed = _parse(text)
    finer = parsed.nanos % 10**6
    return str(Quantity(parsed.nanos + 10**6 - finer, parsed.form) if finer else parsed)


def resource_amount(value: str | int | float) -> str:
    """Return the canonical form for a ResourceList, which rounds up to thousandths."""
    return _resource_amount(value if isinstance(value, str) else repr(value))


def parse_quantity(value: Amount) -> Decimal:
    """Parse a quantity into a Decimal. Raises QuantityError."""
    return Quantity.parse(value).decimal


def format_quantity(amount: Decimal, form: str = DECIMAL_SI) -> str:
    """Format an amount as a canonical quantity."""
    return str(Quantity(int(amount.scaleb(9).to_integral_value(rounding="ROUND_UP")), form))
