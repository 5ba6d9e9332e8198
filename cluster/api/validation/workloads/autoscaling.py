"""
Validation of HorizontalPodAutoscalers.

Source: k8s.io/kubernetes, pkg/apis/autoscaling/validation.
"""

from cluster.api.validation.resource_amounts import check_container_resource
from cluster.api.validation.rules import (
    Errors,
    listed,
    mapping,
    not_negative_quantity,
    one_of,
    quantity,
    required_name,
    text,
)
from cluster.api.versions import Gate, enabled
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_SOURCES = {
    "Object": "object",
    "External": "external",
    "Pods": "pods",
    "Resource": "resource",
    "ContainerResource": "containerResource",
}
_TYPES = tuple(sorted(_SOURCES))
_MAX_PERIOD_SECONDS, _MAX_WINDOW_SECONDS = 1800, 3600


def validate_autoscaler(autoscaler: Object, old: Object | None = None) -> Errors:
    """Validate a v1 or v2 autoscaler. v1 has only a CPU target."""
    spec, before = mapping(autoscaler, "spec"), mapping(old or {}, "spec")
    metrics, target = listed(spec, "metrics"), mapping(spec, "scaleTargetRef")
    if (share := spec.get("targetCPUUtilizationPercentage")) is not None:
        wanted = {"type": "Utilization", "averageUtilization": share}
        metrics = [{"type": "Resource", "resource": {"name": "cpu", "target": wanted}}]
    least, most = spec.get("minReplicas"), spec.get("maxReplicas") or 0
    errors: Errors = []
    lowest = 0 if enabled(Gate.HPA_SCALE_TO_ZERO) or before.get("minReplicas") == 0 else 1
    if least is not None and least < lowest:
        errors.append(field_errors.invalid("spec.minReplicas", least, f"must be greater than or equal to {lowest}"))
    if most == 0:
        errors.append(field_errors.required("spec.maxReplicas", "must be set and greater than 0"))
    elif most < 0:
        errors.append(field_errors.invalid("spec.maxReplicas", most, "must be greater than or equal to 1"))
    if least is not None and most < least:
        detail = "must be greater than or equal to `minReplicas`"
        errors.append(field_errors.invalid("spec.maxReplicas", most, detail))
    errors += _check_target_object("spec.scaleTargetRef", target)
    known = mapping(before, "scaleTargetRef")
    stays = old is not None and all(text(target, key) == text(known, key) for key in ("apiVersion", "kind"))
    if not stays:
        in_core = text(target, "kind") == "ReplicationController"
        errors += _check_version("spec.scaleTargetRef", target, needs_group=not in_core)
    for index, metric in enumerate(metrics):
        errors += _check_metric(f"spec.metrics[{index}]", metric)
    if least == 0 and not any(text(metric, "type") in ("Object", "External") for metric in metrics):
        detail = "must specify at least one Object or External metric to support scaling to zero replicas"
        errors.append(field_errors.forbidden("spec.metrics", detail))
    return errors + _check_behavior("spec.behavior", spec.get("behavior"))


def _check_target_object(path: str, target: Object) -> Errors:
    errors: Errors = []
    for key in ("kind", "name"):
        errors += required_name(f"{path}.{key}", text(target, key), names.path_segment)
    return errors


def _check_version(path: str, target: Object, *, needs_group: bool) -> Errors:
    version = text(target, "apiVersion")
    if version.count("/") > 1:
        detail = f"unexpected GroupVersion string: {version}"
    elif needs_group and version.count("/") == 0:
        detail = "apiVersion must specify API group"
    else:
        return []
    return [field_errors.invalid(f"{path}.apiVersion", version, detail)]


def _check_metric(path: str, metric: Object) -> Errors:
    """Require exactly one source, matching the metric's type. If there are several, only the first is validated."""
    kind = text(metric, "type")
    errors: Errors = []
    if not kind:
        errors.append(field_errors.required(f"{path}.type", "must specify a metric source type"))
    errors += one_of(f"{path}.type", kind, _TYPES)
    set_fields = [key for key in _SOURCES.values() if metric.get(key) is not None]
    if set_fields:
        errors += _check_source(f"{path}.{set_fields[0]}", set_fields[0], metric[set_fields[0]])
    expected = _SOURCES.get(kind, "")
    if not expected:
        errors += one_of(f"{path}.type", kind, _TYPES)
    elif expected not in set_fields:
        detail = "must populate information for the given metric source"
        errors.append(field_errors.required(f"{path}.{expected}", detail))
    if len(set_fields) != 1:
        errors += [
            field_errors.forbidden(f"{path}.{key}", "must populate the given metric source only")
            for key in set_fields
            if key != expected
        ]
    return errors


def _check_source(path: str, kind: str, source: Object) -> Errors:
    errors: Errors = []
    target = mapping(source, "target")
    if kind == "object":
        described = mapping(source, "describedObject")
        errors += _check_target_object(f"{path}.describedObject", described)
        errors += _check_version(f"{path}.describedObject", described, needs_group=False)
    if kind == "containerResource":
        name, container = text(source, "name"), text(source, "container")
        field_path = f"{path}.name"
        errors += (
            check_container_resource(field_path, name)
            if name
            else [field_errors.required(field_path, "must specify a resource name")]
        )
        errors += required_name(f"{path}.container", container, names.dns_label, "must specify a container")
    elif kind == "resource":
        if not text(source, "name"):
            errors.append(field_errors.required(f"{path}.name", "must specify a resource name"))
    else:
        field_path, name = f"{path}.metric.name", text(mapping(source, "metric"), "name")
        errors += required_name(field_path, name, names.path_segment, "must specify a metric name")
    return errors + _check_target(f"{path}.target", target) + _check_unions(f"{path}.target", target, kind)


def _check_target(path: str, target: Object) -> Errors:
    kind = text(target, "type")
    errors: Errors = []
    if not kind:
        errors.append(field_errors.required(f"{path}.type", "must specify a metric target type"))
    if kind not in ("Utilization", "Value", "AverageValue"):
        detail = "must be either Utilization, Value, or AverageValue"
        errors.append(field_errors.invalid(f"{path}.type", kind, detail))
    for key in ("value", "averageValue"):
        if target.get(key) is not None and quantity(path, target[key])[0] <= 0:
            errors.append(field_errors.invalid(f"{path}.{key}", target[key], "must be positive"))
    utilization = target.get("averageUtilization")
    if utilization is not None and utilization < 1:
        errors.append(field_errors.invalid(f"{path}.averageUtilization", utilization, "must be greater than 0"))
    return errors


def _check_unions(path: str, target: Object, source: str) -> Errors:
    """Check that the target sets the fields that its metric source requires."""
    value, average, utilization = (
        target.get(key) is not None for key in ("value", "averageValue", "averageUtilization")
    )
    if source == "pods":
        detail = "must specify a positive target averageValue"
        return [] if average else [field_errors.required(f"{path}.averageValue", detail)]
    if source in ("object", "external"):
        detail = (
            "must set either a target value or averageValue"
            if source == "object"
            else "must set either a target value for metric or a per-pod target"
        )
        errors = [] if value or average else [field_errors.required(f"{path}.averageValue", detail)]
        if source == "external" and value and average:
            detail = "may not set both a target value for metric and a per-pod target"
            errors.append(field_errors.forbidden(f"{path}.value", detail))
        return errors
    if not utilization and not average:
        detail = "must set either a target raw value or a target utilization"
        return [field_errors.required(f"{path}.averageUtilization", detail)]
    if utilization and average:
        detail = "may not set both a target raw value and a target utilization"
        return [field_errors.forbidden(f"{path}.averageValue", detail)]
    return []


def _check_behavior(path: str, behavior: Object | None) -> Errors:
    errors: Errors = []
    for direction in ("scaleUp", "scaleDown"):
        rules = (behavior or {}).get(direction)
        if rules is None:
            continue
        field_path = f"{path}.{direction}"
        window = rules.get("stabilizationWindowSeconds")
        if window is not None and window < 0:
            detail = "must be greater than or equal to zero"
            errors.append(field_errors.invalid(f"{field_path}.stabilizationWindowSeconds", window, detail))
        if window is not None and window > _MAX_WINDOW_SECONDS:
            detail = f"must be less than or equal to {_MAX_WINDOW_SECONDS}"
            errors.append(field_errors.invalid(f"{field_path}.stabilizationWindowSeconds", window, detail))
        if (choice := rules.get("selectPolicy")) is not None:
            errors += one_of(f"{field_path}.selectPolicy", choice, ("Disabled", "Max", "Min"))
        policies = listed(rules, "policies")
        if not policies:
            errors.append(field_errors.required(f"{field_path}.policies", "must specify at least one Policy"))
        for index, policy in enumerate(policies):
            errors += _check_scaling_policy(f"{field_path}.policies[{index}]", policy)
        if (tolerance := rules.get("tolerance")) is not None:
            errors += not_negative_quantity(f"{field_path}.tolerance", tolerance)
    return errors


def _check_scaling_policy(path: str, policy: Object) -> Errors:
    errors = one_of(f"{path}.type", text(policy, "type"), ("Percent", "Pods"))
    for key in ("value", "periodSeconds"):
        if (number := policy.get(key) or 0) <= 0:
            errors.append(field_errors.invalid(f"{path}.{key}", number, "must be greater than zero"))
    if (period := policy.get("periodSeconds") or 0) > _MAX_PERIOD_SECONDS:
        detail = f"must be less than or equal to {_MAX_PERIOD_SECONDS}"
        errors.append(field_errors.invalid(f"{path}.periodSeconds", period, detail))
    return errors
