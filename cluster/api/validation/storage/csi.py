"""
Validation of CSIDrivers, CSINodes and CSIStorageCapacities.

Source: k8s.io/kubernetes, pkg/apis/storage/validation/validation.go.
"""

from typing import Any

from cluster.api.internal_types import shown
from cluster.api.validation.rules import (
    IMMUTABLE,
    Errors,
    immutable,
    listed,
    mapping,
    named,
    not_negative,
    not_negative_quantity,
    one_of,
    text,
)
from cluster.api.validation.selectors import validate_selector
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_TOKEN_SECONDS = 600
_DRIVER_NAME_LIMIT = 63
_NODE_ID_LIMIT = 192
_LEAST_PERIOD = 10


def driver_name(path: str, name: str) -> Errors:
    if not name:
        return [field_errors.required(path)]
    errors = [field_errors.too_long(path, _DRIVER_NAME_LIMIT)] if len(name) > _DRIVER_NAME_LIMIT else []
    return errors + [field_errors.invalid(path, name, error) for error in names.dns_subdomain(name.lower())]


def validate_driver(driver: Object) -> Errors:
    spec = mapping(driver, "spec")
    # Upstream misspells the first field in its error path.
    required = {"attachRequired": "attachedRequired", "podInfoOnMount": "", "storageCapacity": ""}
    errors = [
        field_errors.required(f"spec.{reported or key}") for key, reported in required.items() if spec.get(key) is None
    ]
    if (policy := spec.get("fsGroupPolicy")) is not None:
        errors += one_of("spec.fsGroupPolicy", policy, ("File", "None", "ReadWriteOnceWithFSType"))
    requests, path = listed(spec, "tokenRequests"), "spec.serviceAccountTokenInSecrets"
    errors += _check_token_requests("spec.tokenRequests", requests)
    for mode in listed(spec, "volumeLifecycleModes"):
        errors += one_of("spec.volumeLifecycleModes", mode, ("Persistent", "Ephemeral"))
    if spec.get("seLinuxMount") is None:
        errors.append(field_errors.required("spec.seLinuxMount"))
    period = spec.get("nodeAllocatableUpdatePeriodSeconds")
    if period is not None and period < _LEAST_PERIOD:
        detail = f"must be greater than or equal to {_LEAST_PERIOD} seconds"
        errors.append(field_errors.invalid("spec.nodeAllocatableUpdatePeriodSeconds", period, detail))
    if (secret := spec.get("serviceAccountTokenInSecrets")) is not None and not requests:
        detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified"
        errors.append(field_errors.invalid(path, secret, detail))
    return errors


def _check_token_requests(path: str, requests: list[Any]) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, request in enumerate(requests):
        field_path, audience, seconds = f"{path}[{index}]", text(request, "audience"), request.get("expirationSeconds")
        if audience in seen:
            errors.append(field_errors.duplicate(f"{field_path}.audience", audience))
            continue
        seen.add(audience)
        if seconds is None:
            continue
        if seconds < _TOKEN_SECONDS:
            detail = "may not specify a duration less than 10 minutes"
            errors.append(field_errors.invalid(f"{field_path}.expirationSeconds", seconds, detail))
        if seconds > 1 << 32:
            detail = "may not specify a duration larger than 2^32 seconds"
            errors.append(field_errors.invalid(f"{field_path}.expirationSeconds", seconds, detail))
    return errors


def validate_driver_update(new: Object, old: Object) -> Errors:
    after, before = mapping(new, "spec"), mapping(old, "spec")
    errors = validate_driver(new)
    if (required := after.get("attachRequired")) != before.get("attachRequired"):
        errors.append(field_errors.invalid("spec.attachedRequired", required, IMMUTABLE))
    return errors + immutable(
        "spec.volumeLifecycleModes", after.get("volumeLifecycleModes"), before.get("volumeLifecycleModes")
    )


def validate_node(node: Object) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, driver in enumerate(listed(mapping(node, "spec"), "drivers")):
        path, name = f"spec.drivers[{index}]", text(driver, "name")
        errors += driver_name(f"{path}.name", name)
        node_id = text(driver, "nodeID")
        if not node_id:
            errors.append(field_errors.required(f"{path}.nodeID"))
        elif len(node_id) > _NODE_ID_LIMIT:
            detail = f"must be {_NODE_ID_LIMIT} characters or less"
            errors.append(field_errors.invalid(f"{path}.nodeID", node_id, detail))
        errors += not_negative(f"{path}.allocatable.count", mapping(driver, "allocatable").get("count"))
        if name in seen:
            errors.append(field_errors.duplicate(f"{path}.name", name))
        seen.add(name)
        errors += _check_topology_keys(path, listed(driver, "topologyKeys"))
    return errors


def _check_topology_keys(path: str, keys: list[Any]) -> Errors:
    errors: Errors = []
    for _, key, is_repeated in with_repetitions(keys):
        if not key:
            errors.append(field_errors.required(path))
        if is_repeated:
            errors.append(field_errors.duplicate(path, key))
        errors += named(path, key, names.qualified_name)
    return errors


def validate_node_update(new: Object, old: Object) -> Errors:
    """Forbid changes to a listed driver, except for its allocatable volume count."""
    errors = validate_node(new)
    before = {text(driver, "name"): driver for driver in listed(mapping(old, "spec"), "drivers")}
    for driver in listed(mapping(new, "spec"), "drivers"):
        known = before.get(text(driver, "name"))
        if known is not None and {**driver, "allocatable": None} != {**known, "allocatable": None}:
            value = shown("storage.CSINodeDriver", {**driver, "allocatable": None})
            errors.append(field_errors.invalid("spec.drivers", value, IMMUTABLE))
    return errors


def validate_capacity(capacity: Object) -> Errors:
    errors = validate_selector("nodeTopology", capacity.get("nodeTopology"))
    errors += named("storageClassName", text(capacity, "storageClassName"), names.dns_subdomain)
    amount = capacity.get("capacity")
    return errors + (not_negative_quantity("capacity", amount) if amount is not None else [])


def validate_capacity_update(new: Object, old: Object) -> Errors:
    errors = validate_capacity(new)
    for key in ("nodeTopology", "storageClassName"):
        errors += immutable(key, new.get(key), old.get(key))
    return errors
