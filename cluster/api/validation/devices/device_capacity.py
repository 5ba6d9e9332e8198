"""
Validation of the capacity and request policy of devices that several claims can share.

Source: k8s.io/kubernetes, pkg/apis/resource/validation/validation.go.
"""

from decimal import Decimal
from typing import Any

from cluster.api.validation.rules import Errors, listed, mapping
from cluster.machinery import field_errors
from cluster.machinery.objects import Object
from cluster.machinery.quantity import canonical, parse_quantity
from cluster.machinery.repetitions import with_repetitions

_CHOICES = 10


def check_capacity(path: str, capacity: Object, *, shared: bool) -> Errors:
    policy, path = capacity.get("requestPolicy"), f"{path}.requestPolicy"
    if policy is None:
        return []
    if not shared:
        return [field_errors.forbidden(path, "allowMultipleAllocations must be true")]
    values, within = listed(policy, "validValues"), policy.get("validRange")
    if values and within is not None:
        detail = 'exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time'
        return [field_errors.forbidden(path, detail)]
    if not values and within is None:
        return []
    key = "validValues" if values else "validRange"
    default, maximum = policy.get("default"), capacity.get("value") or "0"
    if default is None:
        return [field_errors.required(f"{path}.default", f"required when {key} is defined")]
    if values:
        return _check_values(f"{path}.{key}", values, default, maximum)
    return _check_range(f"{path}.{key}", mapping(policy, "validRange"), default, maximum)


def _invalid(path: str, value: Any, detail: str) -> field_errors.FieldError:
    return field_errors.invalid(path, canonical(value), detail)


def _check_values(path: str, values: list[Any], default: Any, maximum: Any) -> Errors:
    amounts, errors = [parse_quantity(value) for value in values], list[field_errors.FieldError]()
    for index in range(1, len(values)):
        if amounts[index - 1] > amounts[index]:
            errors.append(_invalid(f"{path}[{index}]", values[index], "values must be sorted in ascending order"))
    if len(values) > _CHOICES:
        errors.append(field_errors.too_many(path, len(values), _CHOICES))
    else:
        larger = f"option is larger than capacity value: {canonical(maximum)}"
        errors += [
            _invalid(f"{path}[{index}]", values[index], larger)
            for index, amount in enumerate(amounts)
            if amount > parse_quantity(maximum)
        ]
        errors += [
            field_errors.duplicate(f"{path}[{index}]", str(int(amount)))
            for index, amount, is_repeated in with_repetitions(amounts)
            if is_repeated
        ]
    if parse_quantity(default) not in amounts:
        errors.append(_invalid(path, default, "default value is not valid according to the requestPolicy"))
    return errors


def _check_range(path: str, within: Object, default: Any, maximum: Any) -> Errors:
    low, high, step = (within.get(key) for key in ("min", "max", "step"))
    if low is None:
        return [field_errors.required(f"{path}.min", "required when validRange is defined")]
    minimum, wanted, capacity = parse_quantity(low), parse_quantity(default), parse_quantity(maximum)
    errors: Errors = []
    if minimum > capacity:
        errors.append(_invalid(f"{path}.min", low, f"min is larger than capacity value: {canonical(maximum)}"))
    if wanted < minimum:
        errors.append(_invalid(f"{path}.min", default, f"default is less than min: {canonical(low)}"))
    if high is not None:
        top = parse_quantity(high)
        if minimum > top:
            errors.append(_invalid(f"{path}.max", low, f"min is larger than max: {canonical(high)}"))
        if top > capacity:
            errors.append(_invalid(f"{path}.max", high, f"max is larger than capacity value: {canonical(maximum)}"))
        if wanted > top:
            errors.append(_invalid(f"{path}.max", default, f"default is more than max: {canonical(high)}"))
    if step is not None:
        errors += _check_step(f"{path}.step", minimum, step, capacity, [default, *([high] if high is not None else [])])
    return errors


def _check_step(path: str, minimum: Decimal, step: Any, capacity: Decimal, values: list[Any]) -> Errors:
    width = parse_quantity(step)
    errors: Errors = []
    if minimum + width > capacity:
        detail = f"one step {canonical(str(minimum + width))} is larger than capacity value: {canonical(str(capacity))}"
        errors.append(_invalid(path, step, detail))
    detail = f"value is not a multiple of a given step ({canonical(step)}) from ({canonical(str(minimum))})"
    return errors + [
        _invalid(path, value, detail) for value in values if width and (parse_quantity(value) - minimum) % width
    ]
