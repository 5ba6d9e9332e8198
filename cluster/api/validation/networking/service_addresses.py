"""
Validation of ServiceCIDRs and IPAddresses.

Source: k8s.io/kubernetes, pkg/apis/networking/validation.
"""

from cluster.api.internal_types import shown
from cluster.api.validation.rules import (
    IMMUTABLE,
    Errors,
    cidr,
    each,
    listed,
    mapping,
    named,
    parsed_cidr,
    required_name,
    text,
)
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object


def validate_service_cidr(service_cidr: Object) -> Errors:
    path, spec = "spec.cidrs", mapping(service_cidr, "spec")
    networks = listed(spec, "cidrs")
    if not networks:
        return [field_errors.required(path, "at least one CIDR required")]
    if len(networks) > 2:
        value = shown("networking.ServiceCIDRSpec", spec)
        return [field_errors.invalid(path, value, "may only hold up to 2 values")]
    errors = each(path, networks, canonical_cidr)
    families = [parsed.version for network in networks if (parsed := parsed_cidr(network))]
    if len(families) == 2 and families[0] == families[1]:
        detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64"
        errors.append(field_errors.invalid(path, networks, detail))
    return errors


def canonical_cidr(path: str, value: str) -> Errors:
    errors, parsed = cidr(path, value), parsed_cidr(value)
    if errors or parsed is None or str(parsed.network) == value:
        return errors
    return [field_errors.invalid(path, value, f'must be in canonical form ("{parsed.network}")')]


def validate_service_cidr_update(new: Object, old: Object) -> Errors:
    """Require unchanged CIDRs, except that one for a second IP family may be added."""
    value = mapping(new, "spec").get("cidrs")
    after, before = value or [], listed(mapping(old, "spec"), "cidrs")
    if len(after) != len(before) and (len(before), len(after)) != (1, 2):
        return [field_errors.invalid("spec.cidrs", value, IMMUTABLE)]
    errors = [
        field_errors.invalid(f"spec.cidrs[{index}]", after[index], IMMUTABLE)
        for index, network in enumerate(before)
        if after[index] != network
    ]
    return errors if len(after) == len(before) else errors + validate_service_cidr(new)


def validate_ip_address(address: Object) -> Errors:
    parent, path = mapping(address, "spec").get("parentRef"), "spec.parentRef"
    if parent is None:
        return [field_errors.required(path)]
    group, namespace = text(parent, "group"), text(parent, "namespace")
    errors = named(f"{path}.group", group, names.dns_subdomain) if group else []
    for key in ("resource", "name"):
        errors += required_name(f"{path}.{key}", text(parent, key), names.path_segment)
    return errors + (named(f"{path}.namespace", namespace, names.path_segment) if namespace else [])


def validate_ip_address_update(new: Object, old: Object) -> Errors:
    after, before = (mapping(ip_address, "spec").get("parentRef") for ip_address in (new, old))
    errors = validate_ip_address(new)
    if after != before:
        errors.append(field_errors.invalid("spec.parentRef", shown("*networking.ParentReference", after), IMMUTABLE))
    return errors
