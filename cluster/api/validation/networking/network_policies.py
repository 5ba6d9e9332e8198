"""
Validation of NetworkPolicies.

Source: k8s.io/kubernetes, pkg/apis/networking/validation.
"""

from typing import Any

from cluster.api.validation.rules import (
    Errors,
    cidr,
    each,
    listed,
    mapping,
    named,
    one_of,
    parsed_cidr,
    port_name,
    port_number,
    text,
)
from cluster.api.validation.selectors import validate_selector
from cluster.machinery import field_errors
from cluster.machinery.objects import Object


def validate_network_policy(policy: Object) -> Errors:
    spec = mapping(policy, "spec")
    errors = validate_selector("spec.podSelector", spec.get("podSelector"))
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        for index, rule in enumerate(listed(spec, direction)):
            path = f"spec.{direction}[{index}]"
            errors += each(f"{path}.ports", listed(rule, "ports"), _check_policy_port)
            errors += each(f"{path}.{peers}", listed(rule, peers), _check_peer)
    types = listed(spec, "policyTypes")
    if len(types) > 2:
        detail = "may not specify more than two policyTypes"
        return [*errors, field_errors.invalid("spec.policyTypes", types, detail)]
    for index, kind in enumerate(types):
        errors += one_of(f"spec.policyTypes[{index}]", kind, ("Ingress", "Egress"))
    return errors


def _check_policy_port(path: str, port: Object) -> Errors:
    protocol, number, end = (port.get(key) for key in ("protocol", "port", "endPort"))
    errors: Errors = []
    if protocol is not None:
        errors += one_of(f"{path}.protocol", protocol, ("TCP", "UDP", "SCTP"))
    if number is None or isinstance(number, str):
        if end is not None:
            cause = "non-numeric" if number else "not specified"
            detail = f"may not be specified when `port` is {cause}"
            errors.append(field_errors.invalid(f"{path}.endPort", end, detail))
        return errors if number is None else errors + named(f"{path}.port", number, port_name)
    errors += port_number(f"{path}.port", number)
    if end is None:
        return errors
    if end < number:
        # Upstream reports the value of `port` here, not that of `endPort`.
        errors.append(field_errors.invalid(f"{path}.endPort", number, "must be greater than or equal to `port`"))
    return errors + port_number(f"{path}.endPort", end)


def _check_peer(path: str, peer: Object) -> Errors:
    set_fields = [key for key in ("podSelector", "namespaceSelector", "ipBlock") if peer.get(key) is not None]
    errors: Errors = []
    for key in ("podSelector", "namespaceSelector"):
        errors += validate_selector(f"{path}.{key}", peer.get(key))
    if "ipBlock" in set_fields:
        errors += _check_block(f"{path}.ipBlock", peer["ipBlock"])
    if not set_fields:
        errors.append(field_errors.required(path, "must specify a peer"))
    elif "ipBlock" in set_fields and len(set_fields) > 1:
        errors.append(field_errors.forbidden(path, "may not specify both ipBlock and another peer"))
    return errors


def _check_block(path: str, block: Object) -> Errors:
    network = text(block, "cidr")
    if not network:
        return [field_errors.required(f"{path}.cidr")]
    errors = cidr(f"{path}.cidr", network)
    outer = parsed_cidr(network)
    for index, excluded in enumerate(listed(block, "except")):
        field_path = f"{path}.except[{index}]"
        errors += cidr(field_path, excluded)
        inner = parsed_cidr(excluded)
        if outer and inner and not _strictly_inside(inner.network, outer.network):
            errors.append(field_errors.invalid(field_path, excluded, "must be a strict subset of `cidr`"))
    return errors


def _strictly_inside(inner: Any, outer: Any) -> bool:
    if type(inner) is not type(outer):
        return False
    return bool(inner != outer and inner.subnet_of(outer))
