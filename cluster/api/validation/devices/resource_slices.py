"""
Validation of ResourceSlices, which publish a driver's devices.

Source: k8s.io/kubernetes, pkg/apis/resource/validation/validation.go.
"""

import functools
import re
from collections.abc import Callable
from typing import Any

from cluster.api.internal_types import shown
from cluster.api.validation.devices.device_capacity import check_capacity
from cluster.api.validation.devices.device_rules import (
    check_binding,
    check_taint,
    device_name,
    distinct,
    limited,
    pool_name,
    qualified_name,
)
from cluster.api.validation.pods.scheduling import validate_node_selector
from cluster.api.validation.rules import Errors, immutable, listed, mapping, named, text
from cluster.api.validation.storage.csi import driver_name
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_NODE_SELECTION_FIELDS = ("nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection")
_DEVICES, _DEVICES_IN_DETAIL = 128, 64
_TAINTS, _COUNTER_SETS, _COUNTERS, _CONSUMED, _PROPERTIES, _VALUES = 16, 8, 32, 2, 32, 48
_VALUE_LIMIT = 64
_IDENTIFIER = r"(0|[1-9]\d*|\d*[a-zA-Z-][0-9a-zA-Z-]*)"
_SEMVER = re.compile(
    rf"(0|[1-9]\d*)(\.(0|[1-9]\d*)){{2}}(-{_IDENTIFIER}(\.{_IDENTIFIER})*)?(\+[0-9a-zA-Z-]+(\.[0-9a-zA-Z-]+)*)?"
)
_LISTS = ("bools", "ints", "strings", "versions")


def validate_slice(resource_slice: Object) -> Errors:
    return _check_spec(mapping(resource_slice, "spec"), {})


def validate_slice_update(new: Object, old: Object) -> Errors:
    return _check_spec(mapping(new, "spec"), mapping(old, "spec"))


def _check_spec(spec: Object, before: Object) -> Errors:
    pool = mapping(spec, "pool")
    errors = driver_name("spec.driver", text(spec, "driver")) + _check_pool("spec.pool", pool)
    if before:
        errors += immutable("spec.pool.name", pool.get("name"), mapping(before, "pool").get("name"))
        for key in ("driver", "nodeName"):
            errors += immutable(f"spec.{key}", spec.get(key), before.get(key))
    errors += _check_node_selection(spec)
    devices, counters = spec.get("devices"), spec.get("sharedCounters")
    if devices is not None and counters is not None:
        errors.append(field_errors.invalid("spec", "", "only one of `sharedCounters` or `devices` is allowed"))
    known = {text(device, "name"): device for device in listed(before, "devices")}
    detailed = any(map(_is_detailed, devices or ()))
    check = functools.partial(_check_device, known=known, own_nodes=bool(spec.get("perDeviceNodeSelection")))
    errors += distinct("spec.devices", devices or [], _DEVICES_IN_DETAIL if detailed else _DEVICES, check, _name)
    return errors + distinct("spec.sharedCounters", counters or [], _COUNTER_SETS, _check_counter_set, _name)


def _name(entry: Object) -> str:
    return text(entry, "name")


def _is_detailed(device: Object) -> bool:
    """Return whether the device uses features that lower the limit of devices per slice."""
    lists = any(
        attribute.get(key) is not None for attribute in mapping(device, "attributes").values() for key in _LISTS
    )
    return bool(device.get("taints") or device.get("consumesCounters")) or lists


def _check_pool(path: str, pool: Object) -> Errors:
    errors = pool_name(f"{path}.name", text(pool, "name"))
    generation, slices = pool.get("generation") or 0, pool.get("resourceSliceCount") or 0
    if slices <= 0:
        errors.append(field_errors.invalid(f"{path}.resourceSliceCount", slices, "must be greater than zero"))
    if generation < 0:
        detail = "must be greater than or equal to zero"
        errors.append(field_errors.invalid(f"{path}.generation", generation, detail))
    return errors


def _check_node_selection(spec: Object) -> Errors:
    """Validate the fields that select the Nodes with access to the devices."""
    node, selector = spec.get("nodeName"), spec.get("nodeSelector")
    errors: Errors = []
    if node == "":
        errors.append(field_errors.invalid("spec.nodeName", "", "must be either unset or set to a non-empty string"))
    elif node is not None:
        errors += named("spec.nodeName", node, names.dns_subdomain)
    if selector is not None:
        errors += validate_node_selector("spec.nodeSelector", selector)
        terms = selector.get("nodeSelectorTerms")
        if len(terms or ()) != 1:
            detail = "must have exactly one node selector term"
            errors.append(field_errors.invalid("spec.nodeSelector.nodeSelectorTerms", terms, detail))
    for key in ("allNodes", "perDeviceNodeSelection"):
        if spec.get(key) is False:
            errors.append(field_errors.invalid(f"spec.{key}", False, "must be either unset or set to true"))
    set_fields = [
        key for key in _NODE_SELECTION_FIELDS if spec.get(key) or (key == "nodeSelector" and selector is not None)
    ]
    detail = f"exactly one of {', '.join(f'`{key}`' for key in _NODE_SELECTION_FIELDS)} is required"
    if not set_fields:
        errors.append(field_errors.required("spec", detail))
    elif len(set_fields) > 1:
        errors.append(
            field_errors.invalid("spec", _format_key_set(set_fields), f"{detail}, but multiple fields are set")
        )
    return errors


def _format_key_set(keys: list[str]) -> str:
    return "{" + ", ".join(f"`{key}`" for key in keys) + "}"


def _check_counter_set(path: str, counter_set: Object) -> Errors:
    return _check_counters(path, "name", counter_set)


def _check_counters(path: str, key: str, holder: Object) -> Errors:
    name, counters = text(holder, key), mapping(holder, "counters")
    errors = named(f"{path}.{key}", name, names.dns_label) if name else [field_errors.required(f"{path}.{key}")]
    if not counters:
        return [*errors, field_errors.required(f"{path}.counters")]
    if len(counters) > _COUNTERS:
        return [*errors, field_errors.too_many(f"{path}.counters", len(counters), _COUNTERS)]
    return errors + [
        error for counter in sorted(counters) for error in named(f"{path}.counters", counter, names.dns_label)
    ]


def _check_device(path: str, device: Object, *, known: dict[str, Object], own_nodes: bool) -> Errors:
    errors = device_name(f"{path}.name", text(device, "name"))
    attributes, capacity = mapping(device, "attributes"), mapping(device, "capacity")
    if (count := len(attributes) + len(capacity)) > _PROPERTIES:
        detail = f"the total number of attributes and capacities must not exceed {_PROPERTIES}"
        errors.append(field_errors.invalid(path, count, detail))
    if (count := sum(map(_count_values, attributes.values()))) > _VALUES:
        detail = f"the total number of attribute values must not exceed {_VALUES}"
        errors.append(field_errors.invalid(path, count, detail))
    shared = bool(device.get("allowMultipleAllocations"))
    errors += _check_named_entries(f"{path}.attributes", attributes, _check_attribute)
    errors += _check_named_entries(f"{path}.capacity", capacity, functools.partial(check_capacity, shared=shared))
    taints = listed(device, "taints")
    if taints != listed(known.get(text(device, "name")) or {}, "taints"):
        errors += limited(f"{path}.taints", taints, _TAINTS, check_taint)
    consumed = listed(device, "consumesCounters")
    errors += distinct(
        f"{path}.consumesCounters",
        consumed,
        _CONSUMED,
        lambda at, consumption: _check_counters(at, "counterSet", consumption),
        lambda consumption: text(consumption, "counterSet"),
    )
    return errors + _check_own_nodes(path, device, wanted=own_nodes) + check_binding(path, device)


def _count_values(attribute: Object) -> int:
    return sum(len(attribute.get(key) or ()) for key in _LISTS) or 1


def _check_named_entries(path: str, entries: Object, check: Callable[[str, Any], Errors]) -> Errors:
    errors: Errors = []
    for name in sorted(entries):
        errors += qualified_name(path, name) + check(f"{path}[{name}]", entries[name])
    return errors


def _check_attribute(path: str, attribute: Object) -> Errors:
    errors: Errors = []
    if (value := attribute.get("string")) is not None:
        errors += _check_text(f"{path}.string", value)
    if (value := attribute.get("version")) is not None:
        errors += _check_version(f"{path}.version", value)
    for key in _LISTS:
        if attribute.get(key) == []:
            errors.append(field_errors.invalid(f"{path}.{key}", [], "must not be empty if specified"))
    for key, check in (("strings", _check_text), ("versions", _check_version)):
        for index, value in enumerate(listed(attribute, key)):
            errors += check(f"{path}.{key}[{index}]", value)
    set_fields = [key for key in ("bool", "int", "string", "version", *_LISTS) if attribute.get(key) is not None]
    if len(set_fields) != 1:
        value = shown("resource.DeviceAttribute", attribute) if set_fields else ""
        errors.append(field_errors.invalid(path, value, "exactly one value must be specified"))
    return errors


def _check_text(path: str, value: str) -> Errors:
    return [field_errors.too_long(path, _VALUE_LIMIT)] if len(value) > _VALUE_LIMIT else []


def _check_version(path: str, value: str) -> Errors:
    errors: Errors = []
    if not _SEMVER.fullmatch(value):
        detail = "must be a string compatible with semver.org spec 2.0.0"
        errors.append(field_errors.invalid(path, value, detail))
    return errors + _check_text(path, value)


def _check_own_nodes(path: str, device: Object, *, wanted: bool) -> Errors:
    node, selector, everywhere = (device.get(key) for key in ("nodeName", "nodeSelector", "allNodes"))
    if not wanted:
        if node is None and selector is None and everywhere is None:
            return []
        detail = (
            "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in "
            "the ResourceSlice spec"
        )
        return [field_errors.invalid(path, None, detail)]
    errors: Errors = []
    if node == "":
        errors.append(field_errors.invalid(f"{path}.nodeName", "", "must not be empty"))
    elif node is not None:
        errors += named(f"{path}.nodeName", node, names.dns_subdomain)
    if selector is not None:
        errors += validate_node_selector(f"{path}.nodeSelector", selector)
    if everywhere is False:
        errors.append(field_errors.invalid(f"{path}.allNodes", False, "must be either unset or set to true"))
    set_fields = [
        key for key in _NODE_SELECTION_FIELDS[:3] if device.get(key) or (key == "nodeSelector" and selector is not None)
    ]
    detail = (
        "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to "
        "true in the ResourceSlice spec"
    )
    if not set_fields:
        errors.append(field_errors.required(path, detail))
    elif len(set_fields) > 1:
        errors.append(field_errors.invalid(path, _format_key_set(set_fields), detail))
    return errors
