"""
Validation of networking.k8s.io.

Source: k8s.io/kubernetes, pkg/apis/networking/validation.
"""

from cluster.api.validation.rules import (
    IMMUTABLE,
    Errors,
    domain_prefixed_path,
    each,
    ip_address,
    listed,
    mapping,
    named,
    one_of,
    parsed_ip,
    port_name,
    port_number,
    required_name,
    text,
)
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_CLASS_ANNOTATION = "kubernetes.io/ingress.class"
_BAD_SEQUENCES = ("//", "/./", "/../", "%2f", "%2F")
_BAD_ENDINGS = ("/..", "/.")
_WILDCARD_ERROR = (
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, "
    "which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character "
    "(e.g. '*.example.com', regex used for validation is "
    r"'\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
)


def validate_ingress(ingress: Object) -> Errors:
    spec = mapping(ingress, "spec")
    errors: Errors = []
    rules, backend = spec.get("rules") or None, spec.get("defaultBackend")
    if not rules and backend is None:
        detail = "either `defaultBackend` or `rules` must be specified"
        errors.append(field_errors.invalid("spec", rules, detail))
    if backend is not None:
        errors += _check_backend("spec.defaultBackend", backend)
    errors += each("spec.rules", rules or [], _check_rule)
    errors += each("spec.tls", listed(spec, "tls"), _check_tls)
    if (name := spec.get("ingressClassName")) is not None:
        errors += named("spec.ingressClassName", name, names.dns_subdomain)
    return errors


def validate_ingress_create(ingress: Object) -> Errors:
    """Validate a new Ingress. The legacy class annotation must match `ingressClassName` if both are set."""
    annotation = mapping(mapping(ingress, "metadata"), "annotations").get(_CLASS_ANNOTATION)
    errors: Errors = []
    name = mapping(ingress, "spec").get("ingressClassName")
    if annotation is not None and name is not None and annotation != name:
        path, detail = f"annotations.{_CLASS_ANNOTATION}", "must match `ingressClassName` when both are specified"
        errors.append(field_errors.invalid(path, annotation, detail))
    return validate_ingress(ingress) + errors


def _check_rule(path: str, rule: Object) -> Errors:
    host = text(rule, "host")
    errors: Errors = []
    if host:
        if parsed_ip(host):
            errors.append(field_errors.invalid(f"{path}.host", host, "must be a DNS name, not an IP address"))
        errors += _check_host(f"{path}.host", host)
    http = rule.get("http")
    if http is None:
        return errors
    paths = listed(http, "paths")
    if not paths:
        return [*errors, field_errors.required(f"{path}.http.paths")]
    return errors + each(f"{path}.http.paths", paths, _check_path)


def _check_host(path: str, host: str) -> Errors:
    if "*" not in host:
        return named(path, host, names.dns_subdomain)
    rest = host.removeprefix("*.")
    good = host.startswith("*.") and not names.dns_subdomain(rest)
    return [] if good else [field_errors.invalid(path, host, _WILDCARD_ERROR)]


def _check_tls(path: str, tls: Object) -> Errors:
    errors: Errors = []
    for index, host in enumerate(listed(tls, "hosts")):
        errors += _check_host(f"{path}.hosts[{index}]", host)
    if secret := text(tls, "secretName"):
        errors += named(f"{path}.secretName", secret, names.dns_subdomain)
    return errors


def _check_path(path: str, entry: Object) -> Errors:
    kind, location = entry.get("pathType"), text(entry, "path")
    if kind is None:
        return [field_errors.required(f"{path}.pathType", "pathType must be specified")]
    errors: Errors = []
    field_path = f"{path}.path"
    match kind:
        case "Exact" | "Prefix":
            if not location.startswith("/"):
                errors.append(field_errors.invalid(field_path, location, "must be an absolute path"))
            if location:
                errors += [
                    field_errors.invalid(field_path, location, f"must not contain '{bad}'")
                    for bad in _BAD_SEQUENCES
                    if bad in location
                ]
                errors += [
                    field_errors.invalid(field_path, location, f"cannot end with '{bad}'")
                    for bad in _BAD_ENDINGS
                    if location.endswith(bad)
                ]
        case "ImplementationSpecific":
            if location and not location.startswith("/"):
                errors.append(field_errors.invalid(field_path, location, "must be an absolute path"))
        case _:
            supported = ("Exact", "ImplementationSpecific", "Prefix")
            errors.append(field_errors.not_supported(f"{path}.pathType", kind, supported))
    return errors + _check_backend(f"{path}.backend", mapping(entry, "backend"))


def _check_backend(path: str, backend: Object) -> Errors:
    service, resource = backend.get("service"), backend.get("resource")
    if service is not None and resource is not None:
        return [field_errors.invalid(path, "", "cannot set both resource and service backends")]
    if resource is not None:
        return _check_reference(f"{path}.resource", resource)
    if service is None:
        return [field_errors.invalid(path, "", "resource or service backend is required")]
    errors = required_name(f"{path}.service.name", text(service, "name"), names.dns_label)
    port = mapping(service, "port")
    name, number = text(port, "name"), port.get("number") or 0
    if name and number:
        return [*errors, field_errors.invalid(path, "", "cannot set both port name & port number")]
    if name:
        return errors + named(f"{path}.service.port.name", name, port_name)
    if number:
        return errors + port_number(f"{path}.service.port.number", number)
    return [*errors, field_errors.required(path, "port name or number is required")]


def _check_reference(path: str, reference: Object) -> Errors:
    """Validate a typed object reference: API group, kind and name."""
    group = reference.get("apiGroup")
    errors = named(f"{path}.apiGroup", group, names.dns_subdomain) if group is not None else []
    for key in ("kind", "name"):
        errors += required_name(f"{path}.{key}", text(reference, key), names.path_segment)
    return errors


def validate_ingress_class(ingress_class: Object) -> Errors:
    spec = mapping(ingress_class, "spec")
    controller = text(spec, "controller")
    errors = [field_errors.too_long("spec.controller", 250)] if len(controller) > 250 else []
    errors += domain_prefixed_path("spec.controller", controller)
    parameters = spec.get("parameters")
    return errors + (_check_parameters("spec.parameters", parameters) if parameters is not None else [])


def _check_parameters(path: str, parameters: Object) -> Errors:
    scope, namespace = (parameters.get(key) for key in ("scope", "namespace"))
    errors = _check_reference(path, parameters)
    if scope is None:
        return [*errors, field_errors.required(f"{path}.scope")]
    if scope == "Namespace":
        if namespace is None:
            detail = "`parameters.scope` is set to 'Namespace'"
            return [*errors, field_errors.required(f"{path}.namespace", detail)]
        return errors + named(f"{path}.namespace", namespace, names.dns_label)
    if scope == "Cluster" and namespace is not None:
        detail = "`parameters.scope` is set to 'Cluster'"
        errors.append(field_errors.forbidden(f"{path}.namespace", detail))
    return errors + one_of(f"{path}.scope", scope, ("Cluster", "Namespace"))


def validate_ingress_class_update(new: Object, old: Object) -> Errors:
    after, before = (text(mapping(ingress_class, "spec"), "controller") for ingress_class in (new, old))
    errors = [] if after == before else [field_errors.invalid("spec.controller", after, IMMUTABLE)]
    return errors + validate_ingress_class(new)


def validate_ingress_status(new: Object, old: Object) -> Errors:
    entries, known = (listed(mapping(mapping(ingress, "status"), "loadBalancer"), "ingress") for ingress in (new, old))
    addresses = {text(entry, "ip") for entry in known}
    errors: Errors = []
    for index, entry in enumerate(entries):
        path, address, host = f"status.loadBalancer.ingress[{index}]", text(entry, "ip"), text(entry, "hostname")
        if address and address not in addresses:
            errors += ip_address(f"{path}.ip", address)
        if host:
            errors += named(f"{path}.hostname", host, names.dns_subdomain)
            if parsed_ip(host):
                detail = "must be a DNS name, not an IP address"
                errors.append(field_errors.invalid(f"{path}.hostname", host, detail))
    return errors
