"""Validation of Pod status updates."""

from collections.abc import Sequence

from cluster.api.internal_types import shown
from cluster.api.validation.pods.pod_annotations import validate_annotations_update
from cluster.api.validation.rules import Errors, immutable, ip_address, listed, mapping, named, parsed_ip, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_SYSTEM_CONDITIONS = ("PodScheduled", "Ready", "Initialized")
_NOT_NEGATIVE = "must be a non-negative integer"
_STATUSES = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")


def validate_pod_status(new: Object, old: Object) -> Errors:
    after, before = (mapping(mapping(pod, "metadata"), "annotations") for pod in (new, old))
    status, old_status, spec = mapping(new, "status"), mapping(old, "status"), mapping(old, "spec")
    errors: Errors = []
    if after != before:
        errors += validate_annotations_update("metadata.annotations", after, before, mapping(new, "spec"))
    for index, condition in enumerate(listed(status, "conditions")):
        generation, kind = condition.get("observedGeneration") or 0, text(condition, "type")
        if generation < 0:
            field_path = f"status.conditions[{index}].observedGeneration"
            errors.append(field_errors.invalid(field_path, generation, _NOT_NEGATIVE))
        if kind not in _SYSTEM_CONDITIONS:
            errors += named(f"status.conditions[{index}].Type", kind, names.qualified_name)
    errors += _check_nominated(status, old_status, spec)
    if (generation := status.get("observedGeneration") or 0) < 0:
        errors.append(field_errors.invalid("status.observedGeneration", generation, _NOT_NEGATIVE))
    errors += immutable("status.qosClass", status.get("qosClass"), old_status.get("qosClass"))
    for key in _STATUSES:
        errors += _check_ended(f"status.{key}", key, listed(status, key), listed(old_status, key), spec)
    errors += _check_claims(listed(status, "resourceClaimStatuses"), spec)
    errors += _check_addresses("podIPs", listed(status, "podIPs"), listed(old_status, "podIPs"))
    hosts = listed(status, "hostIPs")
    if hosts and text(status, "hostIP") != text(hosts[0], "ip"):
        detail = "must be equal to `hostIP`"
        errors.append(field_errors.invalid("status.hostIPs[0].ip", text(hosts[0], "ip"), detail))
    return errors + _check_addresses("hostIPs", hosts, listed(old_status, "hostIPs"))


def _check_nominated(status: Object, old_status: Object, spec: Object) -> Errors:
    node = text(status, "nominatedNodeName")
    if not node or node == text(old_status, "nominatedNodeName"):
        return []
    errors = named("status.nominatedNodeName", node, names.dns_subdomain)
    if text(spec, "nodeName"):
        detail = "may not be set on pods that are already bound to a node"
        errors.append(field_errors.forbidden("status.nominatedNodeName", detail))
    return errors


def _check_ended(path: str, key: str, new: Sequence[Object], old: Sequence[Object], spec: Object) -> Errors:
    """Forbid a terminated container from running again unless it may restart."""
    statuses = {text(status, "name"): status for status in new}
    errors: Errors = []
    for index, status in enumerate(old):
        ended = mapping(status, "state").get("terminated")
        now = statuses.get(text(status, "name"))
        if ended is None or now is None or mapping(now, "state").get("terminated") is not None:
            continue
        if key == "ephemeralContainerStatuses" or not _may_restart(text(status, "name"), ended, spec):
            detail = "may not be transitioned to non-terminated state"
            errors.append(field_errors.forbidden(f"{path}[{index}].state", detail))
    return errors


def _may_restart(name: str, ended: Object, spec: Object) -> bool:
    """Return whether a container may restart, by its own rules and policy or else by the Pod's policy."""
    containers = [*listed(spec, "containers"), *listed(spec, "initContainers")]
    rules = [rule for container in containers for rule in listed(container, "restartPolicyRules")]
    if any(text(rule, "action") == "RestartAllContainers" for rule in rules):
        return True
    container: Object = next((candidate for candidate in containers if text(candidate, "name") == name), {})
    code = ended.get("exitCode") or 0
    for rule in listed(container, "restartPolicyRules"):
        codes = mapping(rule, "exitCodes")
        if (code in listed(codes, "values")) == (text(codes, "operator") == "In"):
            return True
    policy = container.get("restartPolicy") or text(spec, "restartPolicy")
    return policy == "Always" or (policy == "OnFailure" and code != 0)


def _check_claims(statuses: Sequence[Object], spec: Object) -> Errors:
    known = {text(claim, "name") for claim in listed(spec, "resourceClaims")}
    errors: Errors = []
    seen: set[str] = set()
    for index, status in enumerate(statuses):
        field_path, name = f"status.resourceClaimStatuses[{index}]", text(status, "name")
        if name not in known:
            detail = "must match the name of an entry in `spec.resourceClaims`"
            errors.append(field_errors.invalid(f"{field_path}.name", name, detail))
        if name in seen:
            errors.append(field_errors.duplicate(f"{field_path}.name", name))
        seen.add(name)
        if (claim := status.get("resourceClaimName")) is not None:
            errors += named(f"{field_path}.resourceClaimName", claim, names.dns_subdomain)
    return errors


def _check_addresses(key: str, new: Sequence[Object], old: Sequence[Object]) -> Errors:
    """Allow one address per IP family. Existing addresses skip strict format validation."""
    path, known = f"status.{key}", {text(address, "ip") for address in old}
    values = [text(address, "ip") for address in new]
    errors = [
        error
        for index, value in enumerate(values)
        if value not in known
        for error in ip_address(f"{path}[{index}]", value)
    ]
    if len(values) > 1:
        versions = [address.version for value in values if (address := parsed_ip(value)) is not None]
        if len(values) > 2 or len(set(versions)) < 2:
            detail = "may specify no more than one IP for each IP family"
            value = shown("[]core.PodIP" if key == "podIPs" else "[]core.HostIP", new)
            errors.append(field_errors.invalid(path, value, detail))
    return errors
