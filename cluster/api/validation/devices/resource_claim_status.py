"""
Validation of a ResourceClaim's status: allocation, consumers and driver-reported device status.

Source: k8s.io/kubernetes, pkg/apis/resource/validation/validation.go.
"""

import re

import orjson

from cluster.api.internal_types import shown
from cluster.api.validation.conditions import validate_conditions
from cluster.api.validation.devices.device_rules import (
    CONFIGURATIONS,
    check_binding,
    check_configuration,
    device_name,
    distinct,
    limited,
    pool_name,
    raw_object,
)
from cluster.api.validation.devices.resource_claims import Requests, request_reference, request_references, requests_of
from cluster.api.validation.pods.scheduling import validate_node_selector
from cluster.api.validation.rules import IMMUTABLE, Errors, listed, mapping, parsed_ip, text
from cluster.api.validation.storage.csi import driver_name
from cluster.machinery import field_errors
from cluster.machinery.field_errors import Verbatim
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object

_USERS, _RESULTS, _CONDITIONS, _ADDRESSES = 256, 32, 8, 16
_NAME_LIMIT, _HARDWARE_LIMIT = 256, 128
_UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_UID_LENGTHS = (36, 32, 38, 45)
"""The canonical length, then those of parseable non-canonical forms: without hyphens, in braces, as a URN."""
_SOURCES = ("FromClaim", "FromClass")
_UNLIMITED = 1 << 31


def validate_claim_status(new: Object, old: Object) -> Errors:
    status, before = mapping(new, "status"), mapping(old, "status")
    allocation, known = status.get("allocation"), requests_of(mapping(new, "spec"))
    users = listed(status, "reservedFor")
    errors = distinct("status.reservedFor", users, _USERS, _check_user, lambda user: text(user, "uid"))
    results = listed(mapping(allocation or {}, "devices"), "results")
    allocated: set[str] = {_device(result) for result in results}

    def check_device(path: str, device: Object) -> Errors:
        return _check_device(path, device, allocated)

    errors += distinct("status.devices", listed(status, "devices"), _UNLIMITED, check_device, _device)
    if users and allocation is None:
        detail = "may not be specified when `allocated` is not set"
        errors.append(field_errors.forbidden("status.reservedFor", detail))
    elif mapping(new, "metadata").get("deletionTimestamp") and any(
        user not in listed(before, "reservedFor") for user in users
    ):
        detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set"
        errors.append(field_errors.forbidden("status.reservedFor", detail))
    if allocation is None:
        return errors
    if before.get("allocation") is None:
        return errors + _check_allocation("status.allocation", allocation, known)
    if not json_equal(allocation, before["allocation"]):
        errors.append(
            field_errors.invalid("status.allocation", shown("resource.AllocationResult", allocation), IMMUTABLE)
        )
    return errors


def _device(entry: Object) -> Verbatim:
    names = {"Driver": "driver", "Pool": "pool", "Device": "device", "ShareID": "shareID"}
    return Verbatim(orjson.dumps({name: text(entry, key) for name, key in names.items()}).decode())


def _check_user(path: str, user: Object) -> Errors:
    return [field_errors.required(f"{path}.{key}") for key in ("resource", "name", "uid") if not text(user, key)]


def _check_device_id(path: str, entry: Object) -> Errors:
    errors = driver_name(f"{path}.driver", text(entry, "driver")) + pool_name(f"{path}.pool", text(entry, "pool"))
    return errors + device_name(f"{path}.device", text(entry, "device"))


def _check_uid(path: str, uid: str | None) -> Errors:
    if uid is None or _UID.fullmatch(uid):
        return []
    if len(uid) not in _UID_LENGTHS:
        return [field_errors.invalid(path, uid, f"error validating uid: invalid UUID length: {len(uid)}")]
    if len(uid) == _UID_LENGTHS[0] and not _UID.fullmatch(uid.lower()):
        return [field_errors.invalid(path, uid, "error validating uid: invalid UUID format")]
    detail = (
        "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase hexadecimal "
        "characters"
    )
    return [field_errors.invalid(path, uid, detail)]


def _check_allocation(path: str, allocation: Object, known: Requests) -> Errors:
    def check_result(at: str, result: Object) -> Errors:
        errors = request_reference(f"{at}.request", text(result, "request"), known) + _check_device_id(at, result)
        return errors + check_binding(at, result) + _check_uid(f"{at}.shareID", result.get("shareID"))

    def check_config(at: str, config: Object) -> Errors:
        source = text(config, "source")
        errors = [] if source else [field_errors.required(f"{at}.source")]
        if source and source not in _SOURCES:
            errors.append(field_errors.not_supported(f"{at}.source", source, _SOURCES))
        return errors + request_references(f"{at}.requests", config, known) + check_configuration(at, config)

    devices = mapping(allocation, "devices")
    errors = limited(f"{path}.devices.results", listed(devices, "results"), _RESULTS, check_result)
    errors += limited(f"{path}.devices.config", listed(devices, "config"), 2 * CONFIGURATIONS, check_config)
    selector = allocation.get("nodeSelector")
    return errors + (validate_node_selector(f"{path}.nodeSelector", selector) if selector is not None else [])


def _check_device(path: str, device: Object, allocated: set[str]) -> Errors:
    errors = _check_device_id(path, device) + _check_uid(f"{path}.shareID", device.get("shareID"))
    if _device(device) not in allocated:
        errors.append(field_errors.invalid(path, _device(device), "must be an allocated device in the claim"))
    conditions = listed(device, "conditions")
    if len(conditions) > _CONDITIONS:
        errors.append(field_errors.too_many(f"{path}.conditions", len(conditions), _CONDITIONS))
    errors += validate_conditions(f"{path}.conditions", device)
    if device.get("data") is not None:
        errors += raw_object(f"{path}.data", device["data"])
    return errors + _check_network(f"{path}.networkData", mapping(device, "networkData"))


def _check_network(path: str, data: Object) -> Errors:
    errors = [
        field_errors.too_long(f"{path}.{key}", limit)
        for key, limit in (("interfaceName", _NAME_LIMIT), ("hardwareAddress", _HARDWARE_LIMIT))
        if len(text(data, key)) > limit
    ]
    return errors + distinct(f"{path}.ips", listed(data, "ips"), _ADDRESSES, _check_interface_address, str)


def _check_interface_address(path: str, value: str) -> Errors:
    """An address with the length of its network's prefix: `192.0.2.7/24`."""
    address, slash, length = value.partition("/")
    parsed = parsed_ip(address)
    if not slash or parsed is None or not length.isdecimal() or int(length) > parsed.max_prefixlen:
        detail = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)"
        return [field_errors.invalid(path, value, detail)]
    if f"{parsed}/{int(length)}" == value:
        return []
    return [field_errors.invalid(path, value, f'must be in canonical form ("{parsed}/{int(length)}")')]
