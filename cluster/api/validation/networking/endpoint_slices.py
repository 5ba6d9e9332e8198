"""
Validation of EndpointSlices.

Source: k8s.io/kubernetes, pkg/apis/discovery/validation.
"""

from collections.abc import Sequence

from cluster.api.validation.metadata import validate_labels
from cluster.api.validation.networking.endpoints import endpoint_address
from cluster.api.validation.pods.containers import PROTOCOLS
from cluster.api.validation.rules import (
    Errors,
    canonical_ip,
    each,
    immutable,
    ip_address,
    listed,
    mapping,
    named,
    one_of,
    required_one_of,
    text,
)
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_ENDPOINTS, _PORTS, _ADDRESSES, _TOPOLOGY, _HINTS = 1000, 20_000, 100, 16, 8


def validate_endpoint_slice(endpoint_slice: Object) -> Errors:
    return _check(endpoint_slice) + _check_endpoints(endpoint_slice)


def validate_endpoint_slice_update(new: Object, old: Object) -> Errors:
    errors = _check(new)
    if listed(new, "endpoints") != listed(old, "endpoints"):
        errors += _check_endpoints(new)
    return errors + immutable("addressType", new.get("addressType"), old.get("addressType"))


def _check(endpoint_slice: Object) -> Errors:
    """Validate all fields except the endpoints."""
    kind = text(endpoint_slice, "addressType")
    errors = required_one_of("addressType", kind, ("FQDN", "IPv4", "IPv6"))
    return errors + _check_ports(listed(endpoint_slice, "ports"))


def _check_endpoints(endpoint_slice: Object) -> Errors:
    endpoints, kind = listed(endpoint_slice, "endpoints"), text(endpoint_slice, "addressType")
    if len(endpoints) > _ENDPOINTS:
        return [field_errors.too_many("endpoints", len(endpoints), _ENDPOINTS)]
    return each("endpoints", endpoints, lambda path, endpoint: _check_endpoint(path, endpoint, kind))


def _check_endpoint(path: str, endpoint: Object, kind: str) -> Errors:
    addresses = listed(endpoint, "addresses")
    errors: Errors = []
    if not addresses:
        errors.append(field_errors.required(f"{path}.addresses", "must contain at least 1 address"))
    if len(addresses) > _ADDRESSES:
        errors.append(field_errors.too_many(f"{path}.addresses", len(addresses), _ADDRESSES))
    for index, address in enumerate(addresses):
        errors += _check_address(f"{path}.addresses", index, address, kind)
    if (node := endpoint.get("nodeName")) is not None:
        errors += named(f"{path}.nodeName", node, names.dns_subdomain)
    topology = mapping(endpoint, "deprecatedTopology")
    if len(topology) > _TOPOLOGY:
        errors.append(field_errors.too_many(f"{path}.deprecatedTopology", len(topology), _TOPOLOGY))
    errors += validate_labels(topology, f"{path}.deprecatedTopology")
    if (hostname := endpoint.get("hostname")) is not None:
        errors += named(f"{path}.hostname", hostname, names.dns_label)
    hints = mapping(endpoint, "hints")
    for key, check in (("forZones", names.label_value), ("forNodes", names.dns_subdomain)):
        location, entries = f"{path}.hints.{key}", listed(hints, key)
        if len(entries) > _HINTS:
            return [*errors, field_errors.too_many(location, len(entries), _HINTS)]
        hint_names = [text(entry, "name") for entry in entries]
        for index, name, is_repeated in with_repetitions(hint_names):
            if is_repeated:
                errors.append(field_errors.duplicate(f"{location}[{index}].name", name))
            errors += named(f"{location}[{index}].name", name, check)
    return errors


def _check_address(path: str, index: int, address: str, kind: str) -> Errors:
    field_path = f"{path}[{index}]"
    if kind == "FQDN":
        return _check_domain(field_path, address)
    if kind not in ("IPv4", "IPv6"):
        return []
    faults = ip_address(field_path, address) if kind == "IPv4" else canonical_ip(field_path, address)
    if faults:
        return faults
    errors = (
        []
        if (":" in address) == (kind == "IPv6")
        else [field_errors.invalid(path, address, f"must be an {kind} address")]
    )
    return errors + endpoint_address(field_path, address)


def _check_domain(path: str, name: str) -> Errors:
    if not name:
        return [field_errors.required(path)]
    name = name.removesuffix(".")
    if errors := names.dns_subdomain(name):
        return [field_errors.invalid(path, name, ",".join(errors))]
    parts = name.split(".")
    if len(parts) < 2:
        detail = "should be a domain with at least two segments separated by dots"
        return [field_errors.invalid(path, name, detail)]
    bad_label = next((part for part in parts if names.dns_label(part)), None)
    return [] if bad_label is None else [field_errors.invalid(path, bad_label, ",".join(names.dns_label(bad_label)))]


def _check_ports(ports: Sequence[Object]) -> Errors:
    errors: Errors = []
    if len(ports) > _PORTS:
        return [field_errors.too_many("ports", len(ports), _PORTS)]
    seen: set[str] = set()
    for index, port in enumerate(ports):
        path, name = f"ports[{index}]", text(port, "name")
        if name:
            errors += named(f"{path}.name", name, names.dns_label)
        if name in seen:
            errors.append(field_errors.duplicate(f"{path}.name", name))
        seen.add(name)
        if (transport := port.get("protocol")) is None:
            errors.append(field_errors.required(f"{path}.protocol"))
        else:
            errors += one_of(f"{path}.protocol", transport, PROTOCOLS)
        if (protocol := port.get("appProtocol")) is not None:
            errors += named(f"{path}.appProtocol", protocol, names.qualified_name)
    return errors
