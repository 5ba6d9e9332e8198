"""Validation of resource names and amounts: requests, limits, quotas."""

from collections.abc import Collection, Sequence
from typing import Any

from cluster.api.pod_totals import containers_total
from cluster.api.validation.rules import (
    Errors,
    listed,
    mapping,
    named,
    not_negative_quantity,
    one_of,
    quantity,
    text,
)
from cluster.machinery import field_errors, names
from cluster.machinery.memo import KIB, MIB, memoized
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, QuantityError, canonical, parse_quantity

_CONTAINER = ("cpu", "memory", "ephemeral-storage")
COUNTED = (
    "pods",
    "services",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
)
"""The object count quotas, whose amounts must be integers."""
_QUOTA_ONLY = (
    "requests.cpu",
    "requests.memory",
    "requests.storage",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
)
STANDARD = frozenset((*_CONTAINER, *COUNTED, *_QUOTA_ONLY, "storage"))
_HUGE_PAGES = "hugepages-"
_KNOWN_LENGTH = 80
"""The maximum length of a name and amount whose validation result is cached."""


def validate_requirements(
    path: str, resources: Object, claims: Collection[str] = (), *, of_pod: bool = False
) -> Errors:
    """
    Validate limits and requests. A request must not exceed its limit.

    Args:
        claims: The names of the Pod's resource claims, which containers refer to.
        of_pod: Whether these are Pod-level resources, which support fewer resource names.
    """
    errors: Errors = []
    limits, requests = mapping(resources, "limits"), mapping(resources, "requests")
    for name in sorted(limits):
        errors += _check_amount_of(f"{path}.limits[{name}]", name, limits[name], of_pod=of_pod)
    for name in sorted(requests):
        errors += _check_amount_of(f"{path}.requests[{name}]", name, requests[name], of_pod=of_pod)
        if name in limits:
            if limits[name] != requests[name]:
                errors += _check_against_limit(f"{path}.requests", name, requests[name], limits[name])
        elif not _may_overcommit(name):
            detail = "Limit must be set for non overcommitable resources"
            errors.append(field_errors.required(f"{path}.limits", detail))
    resource_names = limits.keys() | requests.keys()
    if any(name.startswith(_HUGE_PAGES) for name in resource_names) and not resource_names & {"cpu", "memory"}:
        errors.append(field_errors.forbidden(path, "HugePages require cpu or memory"))
    if used := listed(resources, "claims"):
        errors += _check_claims(f"{path}.claims", used, claims)
    return errors


def _check_amount_of(path: str, name: str, amount: Any, *, of_pod: bool) -> Errors:
    if not of_pod and type(amount) is str and len(name) + len(amount) <= _KNOWN_LENGTH:
        return [] if _is_valid_container_amount(name, amount) else _container_amount_errors(path, name, amount)
    return _pod_amount_errors(path, name, amount) if of_pod else _container_amount_errors(path, name, amount)


@memoized("valid_amounts", 1 * MIB, entry_limit=KIB)
def _is_valid_container_amount(name: str, amount: str) -> bool:
    """Return whether a container amount is valid. Cached, because Pods use few distinct amounts."""
    return not _container_amount_errors("", name, amount)


def _container_amount_errors(path: str, name: str, amount: Any) -> Errors:
    return check_container_resource(path, name) + check_amount(path, name, amount) + _check_pages(path, name, amount)


def _pod_amount_errors(path: str, name: str, amount: Any) -> Errors:
    errors = check_resource_name(path, name)
    if not errors and not name.startswith(_HUGE_PAGES):
        errors = one_of(path, name, ("cpu", "memory"))
    return errors + check_amount(path, name, amount) + _check_pages(path, name, amount)


def _check_pages(path: str, name: str, amount: Any) -> Errors:
    """Require a multiple of the huge page size."""
    if not name.startswith(_HUGE_PAGES):
        return []
    try:
        size = parse_quantity(name.removeprefix(_HUGE_PAGES))
        if size > 0 and size % 1 == 0 and parse_quantity(amount) % size == 0:
            return []
    except QuantityError:
        pass
    shown = canonical(amount)
    return [field_errors.invalid(path, shown, f"{shown} is not positive integer multiple of {name}")]


def check_amount(path: str, name: str, amount: Any) -> Errors:
    """Require a non-negative amount, and an integer for integer resources."""
    errors = not_negative_quantity(path, amount)
    value, faults = quantity(path, amount)
    if not faults and is_integer_resource(name) and value % 1:
        errors.append(field_errors.invalid(path, canonical(amount), "must be an integer"))
    return errors


def _check_against_limit(path: str, name: str, request: Any, limit: Any) -> Errors:
    (requested, bad_request), (allowed, bad_limit) = quantity(path, request), quantity(path, limit)
    if bad_request or bad_limit:
        return []
    if not _may_overcommit(name) and requested != allowed:
        detail = f"must be equal to {name} limit of {canonical(limit)}"
    elif requested > allowed:
        detail = f"must be less than or equal to {name} limit of {canonical(limit)}"
    else:
        return []
    return [field_errors.invalid(path, canonical(request), detail)]


def _check_claims(path: str, used: Sequence[Object], known: Collection[str]) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    with_request: set[str] = set()
    for index, claim in enumerate(used):
        field_path, name, request = f"{path}[{index}]", text(claim, "name"), text(claim, "request")
        if not name:
            errors.append(field_errors.required(field_path))
            continue
        if name in seen:
            errors.append(field_errors.duplicate(field_path, name))
        else:
            errors += named(f"{field_path}.request", request, names.dns_label) if request else []
            key = f"{name}/{request}" if request else name
            if key in seen:
                errors.append(field_errors.duplicate(field_path, key))
            elif not request and name in with_request:
                errors.append(field_errors.duplicate(field_path, name))
            seen.add(key)
            if request:
                with_request.add(name)
        if name not in known:
            choices = f": {', '.join(sorted(known))}" if known else " which is empty"
            error = field_errors.not_found(field_path, name)
            detail = f"{error.message}: must be one of the names in pod.spec.resourceClaims{choices}"
            errors.append(field_errors.FieldError(error.reason, field_path, detail))
    return errors


def validate_pod_resources(path: str, spec: Object) -> Errors:
    """Validate Pod-level resources, which must cover the containers' total."""
    resources = spec.get("resources")
    if resources is None:
        return []
    path = f"{path}.resources"
    if text(mapping(spec, "os"), "name") == "windows":
        return [field_errors.forbidden(path, "may not be set for a windows pod")]
    errors: Errors = []
    if resources.get("claims"):
        detail = "claims may not be set for Resources at pod-level"
        errors.append(field_errors.forbidden(f"{path}.claims", detail))
    errors += validate_requirements(path, resources, of_pod=True)
    requests, limits = mapping(resources, "requests"), mapping(resources, "limits")
    for name, total in _totals(spec, "requests").items():
        if name in requests and total > Quantity.parse(requests[name]):
            detail = f"must be greater than or equal to aggregate container requests of {total}"
            errors.append(field_errors.invalid(f"{path}.requests[{name}]", requests[name], detail))
    for name, total in _totals(spec, "limits").items():
        if name.startswith(_HUGE_PAGES) and name in limits and total > Quantity.parse(limits[name]):
            detail = f"must be greater than or equal to aggregate container limits of {total}"
            errors.append(field_errors.invalid(f"{path}.limits[{name}]", limits[name], detail))
    for index, container in enumerate(listed(spec, "containers")):
        for name, amount in sorted(mapping(mapping(container, "resources"), "limits").items()):
            if name in limits and parse_quantity(amount) > parse_quantity(limits[name]):
                detail = f"must be less than or equal to pod limits of {canonical(limits[name])}"
                field_path = f"{path}.containers[{index}][{name}].limits"
                errors.append(field_errors.invalid(field_path, canonical(amount), detail))
    return errors


def _totals(spec: Object, key: str) -> dict[str, Quantity]:
    """Return the containers' total. Regular init containers contribute only their maximum."""

    def amounts(container: Object) -> dict[str, Quantity]:
        return {name: Quantity.parse(value) for name, value in mapping(mapping(container, "resources"), key).items()}

    return containers_total({field: listed(spec, field) for field in ("containers", "initContainers")}, amounts)


def _may_overcommit(name: str) -> bool:
    return is_native(name) and not name.startswith(_HUGE_PAGES)


def is_native(name: str) -> bool:
    return "/" not in name or "kubernetes.io/" in name


def is_integer_resource(name: str) -> bool:
    return name in COUNTED or is_extended(name)


def is_extended(name: str) -> bool:
    """Return whether this is an extended resource, such as `example.com/gpu`."""
    if is_native(name) or name.startswith("requests."):
        return False
    return not names.qualified_name(f"requests.{name}")


def check_resource_name(path: str, name: str) -> Errors:
    errors = named(path, name, names.qualified_name)
    if errors:
        return errors
    if "/" not in name and name not in STANDARD and not name.startswith((_HUGE_PAGES, "requests.hugepages-")):
        return [field_errors.invalid(path, name, "must be a standard resource type or fully qualified")]
    return []


def check_quota_resource(path: str, name: str) -> Errors:
    errors = check_resource_name(path, name)
    known = name != "storage" and (name in STANDARD or name.startswith((_HUGE_PAGES, "requests.hugepages-")))
    if "/" not in name and not known:
        errors.append(field_errors.invalid(path, name, "must be a standard resource for quota"))
    return errors


def check_container_resource(path: str, name: str) -> Errors:
    errors = check_resource_name(path, name)
    if "/" not in name:
        if name not in _CONTAINER and not name.startswith(_HUGE_PAGES):
            errors.append(field_errors.invalid(path, name, "must be a standard resource for containers"))
    elif not is_native(name) and not is_extended(name):
        errors.append(field_errors.invalid(path, name, "doesn't follow extended resource name standard"))
    return errors
