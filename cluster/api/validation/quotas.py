"""
Validation of ResourceQuotas and LimitRanges.

Source: k8s.io/kubernetes, pkg/apis/core/validation.
"""

from cluster.api.internal_types import shown
from cluster.api.validation.resource_amounts import (
    check_amount,
    check_container_resource,
    check_quota_resource,
    check_resource_name,
    is_native,
)
from cluster.api.validation.rules import Errors, listed, mapping, named, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.quantity import canonical, parse_quantity

_POD_SCOPES = ("Terminating", "NotTerminating", "BestEffort", "NotBestEffort", "CrossNamespacePodAffinity")
_SCOPES = (*_POD_SCOPES, "PriorityClass", "VolumeAttributesClass")
_COMPUTE = ("pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory")
_CONFLICTS = ({"BestEffort", "NotBestEffort"}, {"Terminating", "NotTerminating"})
_MISAPPLIED = "unsupported scope applied to resource"
_EXISTS = (
    "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, "
    "ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity"
)


def validate_quota(quota: Object) -> Errors:
    return _check_spec(mapping(quota, "spec"))


def _check_spec(spec: Object) -> Errors:
    hard, scopes = mapping(spec, "hard"), listed(spec, "scopes")
    errors = _check_amounts("spec.hard", hard)
    unsupported = field_errors.invalid("spec.scopes", scopes, "unsupported scope")
    misapplied = field_errors.invalid("spec.scopes", scopes, _MISAPPLIED)
    outside = {scope: len(_outside(scope, hard)) for scope in set(scopes)}
    for scope in scopes:
        if field_errors.exceed_limit(errors):
            break
        errors += [misapplied] * outside[scope] if scope in _SCOPES else [unsupported]
    errors += [
        field_errors.invalid("spec.scopes", scopes, "conflicting scopes") for pair in _CONFLICTS if pair <= set(scopes)
    ]
    if (selector := spec.get("scopeSelector")) is not None:
        errors += _check_selector("spec.scopeSelector.matchExpressions", selector, hard, scopes)
    return errors


def _check_amounts(path: str, amounts: Object) -> Errors:
    return [
        error
        for name in sorted(amounts)
        for error in check_quota_resource(f"{path}[{name}]", name)
        + check_amount(f"{path}[{name}]", name, amounts[name])
    ]


def _outside(scope: str, hard: Object) -> list[str]:
    """Return the resources that a quota with this scope cannot track."""
    match scope:
        case "BestEffort":
            countable: tuple[str, ...] = ("pods",)
        case "VolumeAttributesClass":
            countable = ("persistentvolumeclaims", "requests.storage")
        case _ if scope in _SCOPES:
            countable = _COMPUTE
        case _:
            return []
    return [
        name
        for name in sorted(hard)
        if not check_quota_resource("", name) and "/" not in name and name not in countable
    ]


def _check_selector(path: str, selector: Object, hard: Object, scopes: list[str]) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    misapplied = field_errors.invalid(path, shown("core.ScopeSelector", selector), _MISAPPLIED)
    outside = {scope: len(_outside(scope, hard)) for scope in _SCOPES}
    for requirement in listed(selector, "matchExpressions"):
        if field_errors.exceed_limit(errors):
            break
        scope, operator, values = (
            text(requirement, "scopeName"),
            text(requirement, "operator"),
            listed(requirement, "values"),
        )
        if scope not in _SCOPES:
            errors.append(field_errors.invalid(f"{path}.scopeName", scope, "unsupported scope"))
        errors += [misapplied] * outside.get(scope, 0)
        if scope in _POD_SCOPES and operator != "Exists":
            errors.append(field_errors.invalid(f"{path}.operator", operator, _EXISTS))
        if operator in ("In", "NotIn"):
            if not values:
                detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector"
                errors.append(field_errors.required(f"{path}.values", detail))
        elif operator in ("Exists", "DoesNotExist"):
            if values:
                detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
                errors.append(field_errors.invalid(f"{path}.values", values, detail))
        else:
            errors.append(field_errors.invalid(f"{path}.operator", operator, "not a valid selector operator"))
        seen.add(scope)
    return errors + [
        field_errors.invalid(path, scopes or None, "conflicting scopes") for pair in _CONFLICTS if pair <= seen
    ]


def validate_quota_update(new: Object, old: Object) -> Errors:
    errors = _check_spec(mapping(new, "spec"))
    after, before = (listed(mapping(quota, "spec"), "scopes") for quota in (new, old))
    if set(after) != set(before):
        errors.append(field_errors.invalid("spec.scopes", after or None, "field is immutable"))
    return errors


def validate_quota_status(new: Object, old: Object) -> Errors:
    status = mapping(new, "status")
    return _check_amounts("status.hard", mapping(status, "hard")) + _check_amounts(
        "status.used", mapping(status, "used")
    )


def validate_limit_range(limit_range: Object) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, item in enumerate(listed(mapping(limit_range, "spec"), "limits")):
        path, kind = f"spec.limits[{index}]", text(item, "type")
        faults = named(f"{path}.type", kind, names.qualified_name)
        if not faults and "/" not in kind and kind not in ("Container", "PersistentVolumeClaim", "Pod"):
            detail = "must be a standard limit type or fully qualified"
            faults = [field_errors.invalid(f"{path}.type", kind, detail)]
        errors += faults
        if kind in seen:
            errors.append(field_errors.duplicate(f"{path}.type", kind))
        seen.add(kind)
        errors += _check_limit(path, kind, item)
    return errors


def _check_limit(path: str, kind: str, item: Object) -> Errors:
    check = check_container_resource if kind in ("Container", "Pod") else check_resource_name
    errors: Errors = []
    fields = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"]
    if kind == "Pod":
        for key in ("default", "defaultRequest"):
            fields.remove(key)
            if mapping(item, key):
                detail = "may not be specified when `type` is 'Pod'"
                errors.append(field_errors.forbidden(f"{path}.{key}", detail))
    for key in fields:
        for name in sorted(mapping(item, key)):
            errors += check(f"{path}.{key}[{name}]", name)
    if kind == "PersistentVolumeClaim" and not any("storage" in mapping(item, key) for key in ("min", "max")):
        detail = "either minimum or maximum storage value is required, but neither was provided"
        errors.append(field_errors.required(f"{path}.limits", detail))
    amounts_by_field = {key: mapping(item, key) for key in fields}
    for name in sorted({name for amounts in amounts_by_field.values() for name in amounts}):
        errors += _check_order(
            path, name, {key: amounts[name] for key, amounts in amounts_by_field.items() if name in amounts}
        )
    return errors


_ORDERS = (
    ("min", "max", "min", "min", "min value {} is greater than max value {}"),
    (
        "min",
        "defaultRequest",
        "defaultRequest",
        "defaultRequest",
        "min value {} is greater than default request value {}",
    ),
    (
        "defaultRequest",
        "max",
        "defaultRequest",
        "defaultRequest",
        "default request value {} is greater than max value {}",
    ),
    (
        "defaultRequest",
        "default",
        "defaultRequest",
        "defaultRequest",
        "default request value {} is greater than default limit value {}",
    ),
    ("min", "default", "default", "min", "min value {} is greater than default value {}"),
    ("default", "max", "default", "max", "default value {} is greater than max value {}"),
)
"""Each entry: the lower key, the upper key, the key in the error path, the key whose value is shown, the message."""


def _check_order(path: str, name: str, amounts_by_field: dict[str, str]) -> Errors:
    """min <= default request <= default limit <= max, as far as they are given; and the ratio of limit to request."""
    errors: Errors = []
    amounts = {key: parse_quantity(value) for key, value in amounts_by_field.items()}
    for low, high, blamed, value, detail in _ORDERS:
        if low in amounts_by_field and high in amounts_by_field and amounts[low] > amounts[high]:
            cause = detail.format(canonical(amounts_by_field[low]), canonical(amounts_by_field[high]))
            errors.append(field_errors.invalid(f"{path}.{blamed}[{name}]", canonical(amounts_by_field[value]), cause))
    if "maxLimitRequestRatio" in amounts_by_field:
        field_path, ratio = f"{path}.maxLimitRequestRatio[{name}]", canonical(amounts_by_field["maxLimitRequestRatio"])
        if amounts["maxLimitRequestRatio"] < 1:
            errors.append(field_errors.invalid(field_path, ratio, f"ratio {ratio} is less than 1"))
        if "min" in amounts_by_field and "max" in amounts_by_field and amounts["min"]:
            most = amounts["max"] / amounts["min"]
            if amounts["maxLimitRequestRatio"] > most:
                errors.append(
                    field_errors.invalid(field_path, ratio, f"ratio {ratio} is greater than max/min = {most:.6f}")
                )
    fixed = not is_native(name) or name.startswith("hugepages-")
    if (
        fixed
        and "default" in amounts_by_field
        and "defaultRequest" in amounts_by_field
        and amounts["default"] != amounts["defaultRequest"]
    ):
        requested, limit = canonical(amounts_by_field["defaultRequest"]), canonical(amounts_by_field["default"])
        detail = f"default value {limit} must equal to defaultRequest value {requested} in {name}"
        errors.append(field_errors.invalid(f"{path}.defaultRequest[{name}]", requested, detail))
    return errors
