"""
Validation of Services.

Source: k8s.io/kubernetes, pkg/apis/core/validation (validateService), in its order.
"""

from collections.abc import Sequence

from cluster.api.internal_types import shown
from cluster.api.validation.metadata import validate_labels
from cluster.api.validation.networking.cluster_addresses import check_changed_addresses, check_cluster_addresses
from cluster.api.validation.networking.endpoints import endpoint_address
from cluster.api.validation.pods.containers import PROTOCOLS
from cluster.api.validation.rules import (
    Errors,
    cidr,
    ip_address,
    listed,
    mapping,
    named,
    one_of,
    parsed_ip,
    port_number,
    port_or_name,
    required_name,
    required_one_of,
    text,
)
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.net.source_ranges import ANNOTATION as RANGES

TYPES = ("ClusterIP", "ExternalName", "LoadBalancer", "NodePort")
_HINTS, _MODE = "service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"
_MAX_AFFINITY_SECONDS = 86_400
_DISTRIBUTIONS = ("PreferClose", "PreferSameZone", "PreferSameNode")


def validate_service(service: Object, old: Object | None = None) -> Errors:
    """Validate a Service. Addresses that are already in `old` skip strict format validation."""
    spec, old_spec = mapping(service, "spec"), mapping(old or {}, "spec")
    kind, ports = text(spec, "type"), listed(spec, "ports")
    headless = listed(spec, "clusterIPs") == ["None"]
    annotations = mapping(mapping(service, "metadata"), "annotations")
    errors = _check_topology(annotations)
    if not ports and not headless and kind != "ExternalName":
        errors.append(field_errors.required("spec.ports"))
    errors += _check_kind(spec, kind, headless=headless)
    errors += _check_ports(ports)
    errors += validate_labels(mapping(spec, "selector"), "spec.selector")
    errors += _check_affinity(spec)
    if kind != "ExternalName":
        errors += check_cluster_addresses(spec, listed(old_spec, "clusterIPs"), headless=headless)
    stored = set(listed(old_spec, "externalIPs"))
    for index, address in enumerate(listed(spec, "externalIPs")):
        field_path = f"spec.externalIPs[{index}]"
        faults = [] if address in stored else ip_address(field_path, address)
        errors += faults or endpoint_address(field_path, address)
    errors += required_one_of("spec.type", kind, TYPES)
    if kind == "ClusterIP":
        errors += [
            field_errors.forbidden(f"spec.ports[{i}].nodePort", "may not be used when `type` is 'ClusterIP'")
            for i, port in enumerate(ports)
            if port.get("nodePort")
        ]
    errors += _check_unique_ports(ports)
    errors += _check_load_balancer(spec, kind, annotations, old)
    return errors + _check_traffic(spec, kind)


def _check_topology(annotations: Object) -> Errors:
    """Require that the old and new topology annotations match if both are set."""
    hints, mode = annotations.get(_HINTS), annotations.get(_MODE)
    if hints is None or mode is None or hints == mode:
        return []
    detail = f"must match annotations[{_HINTS}] when both are specified"
    return [field_errors.invalid(f"metadata.annotations[{_MODE}]", mode, detail)]


def _check_kind(spec: Object, kind: str, *, headless: bool) -> Errors:
    if kind in ("LoadBalancer", "NodePort") and headless:
        detail = f"may not be set to 'None' for {kind} services"
        return [field_errors.invalid("spec.clusterIPs[0]", "None", detail)]
    if kind != "ExternalName":
        return []
    errors = [
        field_errors.forbidden(f"spec.{key}", "may not be set for ExternalName services")
        for key in ("clusterIPs", "ipFamilies", "ipFamilyPolicy")
        if spec.get(key) or (key == "ipFamilyPolicy" and spec.get(key) is not None)
    ]
    name = text(spec, "externalName").removesuffix(".")
    return errors + required_name("spec.externalName", name, names.dns_subdomain)


def _check_ports(ports: Sequence[Object]) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, port in enumerate(ports):
        path, name = f"spec.ports[{index}]", text(port, "name")
        if not name:
            if len(ports) > 1:
                errors.append(field_errors.required(f"{path}.name"))
        else:
            errors += named(f"{path}.name", name, names.dns_label)
            if name in seen:
                errors.append(field_errors.duplicate(f"{path}.name", name))
            seen.add(name)
        errors += port_number(f"{path}.port", port.get("port") or 0)
        errors += required_one_of(f"{path}.protocol", text(port, "protocol"), PROTOCOLS)
        errors += port_or_name(f"{path}.targetPort", port.get("targetPort"))
        if (protocol := port.get("appProtocol")) is not None:
            errors += named(f"{path}.appProtocol", protocol, names.qualified_name)
    return errors


def _check_unique_ports(ports: Sequence[Object]) -> Errors:
    errors: Errors = []
    for field in ("nodePort", "port"):
        seen: set[tuple[str, int]] = set()
        for index, port in enumerate(ports):
            key = (text(port, "protocol"), port.get(field) or 0)
            if field == "nodePort" and not key[1]:
                continue
            if key in seen and field == "nodePort":
                errors.append(field_errors.duplicate(f"spec.ports[{index}].nodePort", key[1]))
            elif key in seen:
                value = shown("core.ServicePort", {"protocol": key[0], "port": key[1]})
                errors.append(field_errors.duplicate(f"spec.ports[{index}]", value))
            seen.add(key)
    return errors


def _check_affinity(spec: Object) -> Errors:
    affinity, config = text(spec, "sessionAffinity"), spec.get("sessionAffinityConfig")
    errors = required_one_of("spec.sessionAffinity", affinity, ("ClientIP", "None"))
    path = "spec.sessionAffinityConfig"
    if affinity == "None" and config is not None:
        errors.append(field_errors.forbidden(path, "must not be set when session affinity is None"))
    if affinity == "ClientIP":
        if config is None:
            return [*errors, field_errors.required(path, "when session affinity type is ClientIP")]
        seconds = mapping(config, "clientIP").get("timeoutSeconds")
        if seconds is None:
            detail = "when session affinity type is ClientIP"
            return [*errors, field_errors.required(f"{path}.clientIP.timeoutSeconds", detail)]
        if not 0 < seconds <= _MAX_AFFINITY_SECONDS:
            detail = f"must be greater than 0 and less than {_MAX_AFFINITY_SECONDS}"
            errors.append(field_errors.invalid(f"{path}.clientIP.timeoutSeconds", seconds, detail))
    return errors


def _check_load_balancer(spec: Object, kind: str, annotations: Object, old: Object | None) -> Errors:
    errors: Errors = []
    only = "may only be used when `type` is 'LoadBalancer'"
    ranges, path = listed(spec, "loadBalancerSourceRanges"), "spec.LoadBalancerSourceRanges"
    noted = annotations.get(RANGES)
    if ranges:
        if kind != "LoadBalancer":
            errors.append(field_errors.forbidden(path, only))
        known = {value.strip() for value in listed(mapping(old or {}, "spec"), "loadBalancerSourceRanges")}
        for index, value in enumerate(ranges):
            errors += [] if value.strip() in known else cidr(f"{path}[{index}]", value.strip())
    elif noted is not None:
        field_path = f"metadata.annotations[{RANGES}]"
        if kind != "LoadBalancer":
            errors.append(field_errors.forbidden(field_path, only))
        if mapping(mapping(old or {}, "metadata"), "annotations").get(RANGES) != noted and noted.strip():
            for value in noted.split(","):
                errors += cidr(field_path, value.strip())
    allocates = spec.get("allocateLoadBalancerNodePorts")
    if allocates is not None and kind != "LoadBalancer":
        errors.append(field_errors.forbidden("spec.allocateLoadBalancerNodePorts", only))
    if allocates is None and kind == "LoadBalancer":
        errors.append(field_errors.required("allocateLoadBalancerNodePorts"))
    return errors + _check_class(spec, kind)


def _check_class(spec: Object, kind: str) -> Errors:
    chosen, path = spec.get("loadBalancerClass"), "spec.loadBalancerClass"
    if chosen is None:
        return []
    if kind != "LoadBalancer":
        return [field_errors.forbidden(path, "may only be used when `type` is 'LoadBalancer'")]
    return named(path, chosen, names.qualified_name)


def _check_traffic(spec: Object, kind: str) -> Errors:
    errors: Errors = []
    external = kind in ("LoadBalancer", "NodePort") or (kind == "ClusterIP" and bool(listed(spec, "externalIPs")))
    policy = text(spec, "externalTrafficPolicy")
    if not external:
        if policy:
            detail = "may only be set for externally-accessible services"
            errors.append(field_errors.invalid("spec.externalTrafficPolicy", policy, detail))
    else:
        errors += required_one_of("spec.externalTrafficPolicy", policy, ("Cluster", "Local"))
    if (port := spec.get("healthCheckNodePort")) and not _needs_health_check(spec):
        detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        errors.append(field_errors.invalid("spec.healthCheckNodePort", port, detail))
    elif port:
        errors += port_number("spec.healthCheckNodePort", port)
    inner = spec.get("internalTrafficPolicy")
    if inner is None:
        if kind in ("ClusterIP", "LoadBalancer", "NodePort"):
            errors.append(field_errors.required("spec.internalTrafficPolicy"))
    else:
        errors += one_of("spec.internalTrafficPolicy", inner, ("Cluster", "Local"))
    if (distribution := spec.get("trafficDistribution")) is not None:
        errors += one_of("spec.trafficDistribution", distribution, _DISTRIBUTIONS)
    return errors


def _needs_health_check(spec: Object) -> bool:
    """Return whether the Service needs a health check node port."""
    return text(spec, "type") == "LoadBalancer" and text(spec, "externalTrafficPolicy") == "Local"


def validate_service_update(new: Object, old: Object) -> Errors:
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    errors = check_changed_addresses(new_spec, old_spec)
    if text(old_spec, "type") == text(new_spec, "type") == "LoadBalancer":
        chosen = new_spec.get("loadBalancerClass")
        if old_spec.get("loadBalancerClass") != chosen:
            errors.append(field_errors.invalid("spec.loadBalancerClass", chosen, "may not change once set"))
    errors += _check_class(new_spec, text(new_spec, "type"))
    moved = new_spec.get("healthCheckNodePort") != old_spec.get("healthCheckNodePort")
    if moved and _needs_health_check(old_spec) and _needs_health_check(new_spec):
        errors.append(field_errors.forbidden("spec.healthCheckNodePort", "field is immutable"))
    return errors + validate_service(new, old)


def validate_service_status(new: Object, old: Object) -> Errors:
    path, ingresses = "status.loadBalancer.ingress", _ingresses(new)
    if text(mapping(new, "spec"), "type") != "LoadBalancer" and ingresses:
        return [field_errors.forbidden(path, "may only be used when `spec.type` is 'LoadBalancer'")]
    known = {text(ingress, "ip") for ingress in _ingresses(old)}
    errors: Errors = []
    for index, ingress in enumerate(ingresses):
        field_path, address, mode = f"{path}[{index}]", text(ingress, "ip"), ingress.get("ipMode")
        if address and address not in known:
            errors += ip_address(f"{field_path}.ip", address)
        if mode is None:
            if address:
                errors.append(field_errors.required(f"{field_path}.ipMode", "must be specified when `ip` is set"))
        elif not address:
            errors.append(field_errors.forbidden(f"{field_path}.ipMode", "may not be specified when `ip` is not set"))
        else:
            errors += one_of(f"{field_path}.ipMode", mode, ("Proxy", "VIP"))
        if hostname := text(ingress, "hostname"):
            errors += named(f"{field_path}.hostname", hostname, names.dns_subdomain)
            if parsed_ip(hostname):
                detail = "must be a DNS name, not an IP address"
                errors.append(field_errors.invalid(f"{field_path}.hostname", hostname, detail))
    return errors


def _ingresses(service: Object) -> list[Object]:
    return listed(mapping(mapping(service, "status"), "loadBalancer"), "ingress")
