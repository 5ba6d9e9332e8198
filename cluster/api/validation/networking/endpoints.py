"""
Validation of Endpoints, and of addresses that another host can reach.

Source: k8s.io/kubernetes, pkg/apis/core/validation.
"""

from cluster.api.validation.pods.containers import PROTOCOLS
from cluster.api.validation.rules import (
    LEADING_ZEROS,
    Errors,
    ip_address,
    listed,
    named,
    parsed_ip,
    port_number,
    required_one_of,
    text,
)
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object


def endpoint_address(path: str, value: str) -> Errors:
    """An address that another host can reach."""
    address = parsed_ip(LEADING_ZEROS.sub("", value))
    if address is None:
        return [field_errors.invalid(path, value, "must be a valid IP address")]
    details = []
    if address.is_unspecified:
        details.append(f"may not be unspecified ({value})")
    if address.is_loopback:
        details.append("may not be in the loopback range (127.0.0.0/8, ::1/128)")
    if address.is_link_local:
        details.append("may not be in the link-local range (169.254.0.0/16, fe80::/10)")
    if address.is_multicast and str(address).startswith(("224.0.0.", "ff02:")):
        details.append("may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)")
    return [field_errors.invalid(path, value, detail) for detail in details]


def validate_endpoints(endpoints: Object) -> Errors:
    return [
        error
        for index, subset in enumerate(listed(endpoints, "subsets"))
        for error in _check_subset(f"subsets[{index}]", subset)
    ]


def validate_endpoints_update(new: Object, old: Object) -> Errors:
    """Validate the subsets only if they changed, so that existing invalid values are tolerated."""
    return [] if new.get("subsets") == old.get("subsets") else validate_endpoints(new)


def _check_subset(path: str, subset: Object) -> Errors:
    ready, waiting, ports = (listed(subset, key) for key in ("addresses", "notReadyAddresses", "ports"))
    errors: Errors = []
    if not ready and not waiting:
        errors.append(field_errors.required(path, "must specify `addresses` or `notReadyAddresses`"))
    for key, addresses in (("addresses", ready), ("notReadyAddresses", waiting)):
        for index, address in enumerate(addresses):
            errors += _check_address(f"{path}.{key}[{index}]", address)
    for index, port in enumerate(ports):
        field_path, name = f"{path}.ports[{index}]", text(port, "name")
        if len(ports) > 1 and not name:
            errors.append(field_errors.required(f"{field_path}.name"))
        elif name:
            errors += named(f"{field_path}.name", name, names.dns_label)
        errors += port_number(f"{field_path}.port", port.get("port") or 0)
        errors += required_one_of(f"{field_path}.protocol", text(port, "protocol"), PROTOCOLS)
        if (protocol := port.get("appProtocol")) is not None:
            errors += named(f"{field_path}.appProtocol", protocol, names.qualified_name)
    return errors


def _check_address(path: str, address: Object) -> Errors:
    value = text(address, "ip")
    errors = ip_address(f"{path}.ip", value)
    if hostname := text(address, "hostname"):
        errors += named(f"{path}.hostname", hostname, names.dns_label)
    if (node := address.get("nodeName")) is not None:
        errors += named(f"{path}.nodeName", node, names.dns_subdomain)
    return errors + endpoint_address(f"{path}.ip", value)
