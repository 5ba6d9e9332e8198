"""
Quantities and semantic versions.

Source: k8s.io/apiserver, pkg/cel/library/quantity.go and semverlib.go; semver.org.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, ClassVar

from cluster.api.cel.values import INT_MAX, INT_MIN, EvaluationError, Opaque, no_overload
from cluster.machinery.quantity import QuantityError, parse_quantity

_VERSION = re.compile(
    r"(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(?:-([0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*))?(?:\+([0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*))?"
)


@dataclass(frozen=True, slots=True)
class QuantityValue(Opaque):
    amount: Decimal
    type_name: ClassVar[str] = "kubernetes.Quantity"

    def order(self) -> tuple[Any, ...]:
        return (self.amount,)


@dataclass(frozen=True, slots=True)
class Semver(Opaque):
    numbers: tuple[int, int, int]
    before: tuple[str, ...]
    """The pre-release's parts; none for a release."""
    type_name: ClassVar[str] = "kubernetes.Semver"

    def order(self) -> tuple[Any, ...]:
        parts = tuple((0, int(part), "") if part.isdigit() else (1, 0, part) for part in self.before)
        return self.numbers, not self.before, parts


def read_quantity(text: Any) -> QuantityValue:
    if not isinstance(text, str):
        raise no_overload()
    try:
        return QuantityValue(parse_quantity(text))
    except QuantityError as error:
        raise EvaluationError(str(error)) from None


def read_semver(text: Any, normalize: bool = False) -> Semver:
    if not isinstance(text, str):
        raise no_overload()
    match = _VERSION.fullmatch(_normalize_version(text) if normalize else text)
    if match is None or any(part.isdigit() and part != "0" and part[0] == "0" for part in (match[4] or "").split(".")):
        raise EvaluationError(
            "No Major.Minor.Patch elements found"
            if text.count(".") < 2
            else f"Invalid character(s) found in version {text!r}"
        )
    return Semver((int(match[1]), int(match[2]), int(match[3])), tuple(match[4].split(".")) if match[4] else ())


def _normalize_version(text: str) -> str:
    """Normalize a version: strip `v` and leading zeros, and pad to three numbers."""
    core, mark, rest = text.removeprefix("v"), "", ""
    if match := re.search(r"[-+]", core):
        core, mark, rest = core[: match.start()], match.group(), core[match.end() :]
    numbers = [part.lstrip("0") or "0" if part.isdigit() else part for part in core.split(".")]
    return ".".join(numbers + ["0"] * (3 - len(numbers))) + mark + rest


def _is(parse: Callable[..., object]) -> Callable[..., bool]:
    def check(*args: Any) -> bool:
        try:
            parse(*args)
        except EvaluationError as error:
            if str(error) == "no such overload":
                raise
            return False
        return True

    return check


def _difference(left: Any, right: Any) -> int:
    if type(left) is not type(right) or not isinstance(left, (QuantityValue, Semver)):
        raise no_overload()
    first, second = (operand.order() for operand in (left, right))
    return 1 if first > second else -1 if first < second else 0


def _amount(value: Any) -> Decimal:
    if isinstance(value, QuantityValue):
        return value.amount
    if type(value) is int:
        return Decimal(value)
    raise no_overload()


def _is_integer(value: QuantityValue) -> bool:
    return (
        value.amount == value.amount.to_integral_value() and INT_MIN < value.amount < INT_MAX
    )  # values at the limits were clamped


def _as_integer(value: QuantityValue) -> int:
    if not _is_integer(value):
        raise EvaluationError("cannot convert value to integer")
    return int(value.amount)


FUNCTIONS: dict[str, Callable[..., Any]] = {
    "quantity": read_quantity,
    "isQuantity": _is(read_quantity),
    "sign": lambda value: (value.amount > 0) - (value.amount < 0),
    "isInteger": _is_integer,
    "asInteger": _as_integer,
    "asApproximateFloat": lambda value: float(value.amount),
    "add": lambda left, right: QuantityValue(_amount(left) + _amount(right)),
    "sub": lambda left, right: QuantityValue(_amount(left) - _amount(right)),
    "isGreaterThan": lambda left, right: _difference(left, right) > 0,
    "isLessThan": lambda left, right: _difference(left, right) < 0,
    "compareTo": _difference,
    "semver": read_semver,
    "isSemver": _is(read_semver),
    "major": lambda value: value.numbers[0],
    "minor": lambda value: value.numbers[1],
    "patch": lambda value: value.numbers[2],
}
_COMPARED = "\n".join(
    f"{kind}.{name}({kind}) {result}"
    for kind in ("kubernetes.Quantity", "kubernetes.Semver")
    for name, result in (("isGreaterThan", "bool"), ("isLessThan", "bool"), ("compareTo", "int"))
)
DECLARED = f"""
quantity(string) kubernetes.Quantity
isQuantity(string) bool
kubernetes.Quantity.sign() int
kubernetes.Quantity.isInteger() bool
kubernetes.Quantity.asInteger() int
kubernetes.Quantity.asApproximateFloat() double
kubernetes.Quantity.add(kubernetes.Quantity) kubernetes.Quantity
kubernetes.Quantity.add(int) kubernetes.Quantity
kubernetes.Quantity.sub(kubernetes.Quantity) kubernetes.Quantity
kubernetes.Quantity.sub(int) kubernetes.Quantity
semver(string) kubernetes.Semver
semver(string,bool) kubernetes.Semver
isSemver(string) bool
isSemver(string,bool) bool
kubernetes.Semver.major() int
kubernetes.Semver.minor() int
kubernetes.Semver.patch() int
{_COMPARED}
"""
