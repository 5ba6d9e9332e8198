"""
Validation of ResourceClaims, ResourceClaimTemplates and DeviceClasses.

Source: k8s.io/kubernetes, pkg/apis/resource/validation/validation.go.
"""

import functools
from collections.abc import Mapping, Set

from cluster.api.internal_types import shown
from cluster.api.validation.devices.device_rules import (
    CONFIGURATIONS,
    SELECTORS,
    check_configuration,
    check_selector,
    check_toleration,
    distinct,
    fully_qualified_name,
    limited,
)
from cluster.api.validation.metadata import validate_annotations, validate_labels
from cluster.api.validation.rules import IMMUTABLE, Errors, each, listed, mapping, named, required_name, text
from cluster.machinery import field_errors, names
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object

_ONE_TYPE = "exactly one of `exactly` or `firstAvailable` is required"
_REQUEST_NAME = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"
_REQUESTS = _CONSTRAINTS = 32
_ALTERNATIVES = 8

Requests = Mapping[str, Set[str]]
"""The requests of a claim, each with the names of its alternatives."""


def validate_claim(claim: Object) -> Errors:
    return _check_claim("spec", mapping(claim, "spec"))


def validate_claim_template(template: Object) -> Errors:
    spec = mapping(template, "spec")
    metadata = mapping(spec, "metadata")
    errors = validate_annotations(mapping(metadata, "annotations"), "spec.metadata.annotations")
    errors += validate_labels(mapping(metadata, "labels"), "spec.metadata.labels")
    return errors + _check_claim("spec.spec", mapping(spec, "spec"))


def validate_claim_update(new: Object, old: Object) -> Errors:
    """Require an unchanged spec."""
    return _check_spec_unchanged("resource.ResourceClaimSpec", new, old)


def validate_claim_template_update(new: Object, old: Object) -> Errors:
    return validate_claim_template(new) + _check_spec_unchanged("resource.ResourceClaimTemplateSpec", new, old)


def _check_spec_unchanged(kind: str, new: Object, old: Object) -> Errors:
    after, before = new.get("spec"), old.get("spec")
    return [] if json_equal(after, before) else [field_errors.invalid("spec", shown(kind, after), IMMUTABLE)]


def requests_of(claim_spec: Object) -> Requests:
    return {
        text(request, "name"): {text(part, "name") for part in listed(request, "firstAvailable")}
        for request in listed(mapping(claim_spec, "devices"), "requests")
    }


def _check_claim(path: str, spec: Object) -> Errors:
    devices, path, known = mapping(spec, "devices"), f"{path}.devices", requests_of(spec)

    def check_constraint(at: str, constraint: Object) -> Errors:
        errors = request_references(f"{at}.requests", constraint, known)
        for key in ("matchAttribute", "distinctAttribute"):
            if (attribute := constraint.get(key)) is not None:
                return errors + fully_qualified_name(f"{at}.{key}", attribute)
        detail = 'exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set'
        return [*errors, field_errors.required(at, detail)]

    def check_config(at: str, config: Object) -> Errors:
        return request_references(f"{at}.requests", config, known) + check_configuration(at, config)

    errors = distinct(f"{path}.requests", listed(devices, "requests"), _REQUESTS, _check_request, _name)
    errors += limited(f"{path}.constraints", listed(devices, "constraints"), _CONSTRAINTS, check_constraint)
    return errors + limited(f"{path}.config", listed(devices, "config"), CONFIGURATIONS, check_config)


def _name(entry: Object) -> str:
    return text(entry, "name")


def request_references(path: str, holder: Object, known: Requests) -> Errors:
    check = functools.partial(request_reference, known=known)
    return distinct(path, listed(holder, "requests"), _REQUESTS, check, str)


def request_reference(path: str, name: str, known: Requests) -> Errors:
    """`request` or `request/alternative`."""
    parts = name.split("/")
    if len(parts) > 2:
        return [field_errors.invalid(path, name, _REQUEST_NAME)]
    errors = [error for part in parts for error in named(path, part, names.dns_label)]
    if parts[0] not in known or (len(parts) == 2 and parts[1] not in known[parts[0]]):
        errors.append(field_errors.invalid(path, name, _REQUEST_NAME))
    return errors


def _check_request(path: str, request: Object) -> Errors:
    errors = named(f"{path}.name", text(request, "name"), names.dns_label)
    exact, alternatives = request.get("exactly"), listed(request, "firstAvailable")
    if exact is None and not alternatives:
        return [*errors, field_errors.required(path, _ONE_TYPE)]
    if exact is not None and alternatives:
        return [*errors, field_errors.invalid(path, None, f"{_ONE_TYPE}, but multiple fields are set")]
    if exact is not None:
        return errors + _check_exact(f"{path}.exactly", exact)
    return errors + distinct(f"{path}.firstAvailable", alternatives, _ALTERNATIVES, _check_alternative, _name)


def _check_alternative(path: str, request: Object) -> Errors:
    return named(f"{path}.name", text(request, "name"), names.dns_label) + _check_exact(path, request)


def _check_exact(path: str, request: Object) -> Errors:
    errors = required_name(f"{path}.deviceClassName", text(request, "deviceClassName"), names.dns_subdomain)
    errors += limited(f"{path}.selectors", listed(request, "selectors"), SELECTORS, check_selector)
    mode, count = text(request, "allocationMode"), request.get("count") or 0
    if mode == "ExactCount":
        if count <= 0:
            errors.append(field_errors.invalid(f"{path}.count", count, "must be greater than zero"))
    elif mode == "All":
        if count:
            detail = "must not be specified when allocationMode is 'All'"
            errors.append(field_errors.invalid(f"{path}.count", count, detail))
    else:
        errors.append(field_errors.not_supported(f"{path}.allocationMode", mode, ("All", "ExactCount")))
    return errors + each(f"{path}.tolerations", listed(request, "tolerations"), check_toleration)


def validate_device_class(device_class: Object) -> Errors:
    spec = mapping(device_class, "spec")
    errors = limited("spec.selectors", listed(spec, "selectors"), SELECTORS, check_selector)
    errors += limited("spec.config", listed(spec, "config"), CONFIGURATIONS, check_configuration)
    extended = spec.get("extendedResourceName")
    if extended is not None and not _is_extended_resource(extended):
        detail = "must be a valid extended resource name"
        errors.append(field_errors.invalid("spec.extendedResourceName", extended, detail))
    return errors


def _is_extended_resource(name: str) -> bool:
    native = "/" not in name or "kubernetes.io/" in name or name.startswith("requests.")
    return not native and not names.qualified_name(f"requests.{name}")
