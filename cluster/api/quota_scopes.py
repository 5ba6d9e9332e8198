"""
Match objects against the scopes of a ResourceQuota.

Source: kubernetes, pkg/quota/v1/evaluator/core.
"""

from collections.abc import Callable, Mapping

from cluster.api.qos import qos_class
from cluster.machinery.objects import Object


def scopes_match(quota: Object, qualified: str, obj: Object) -> bool:
    """Return whether an object matches the quota's scopes. Only Pods and claims can match a scoped quota."""
    spec = quota.get("spec") or {}
    requirements = [{"scopeName": scope, "operator": "Exists"} for scope in spec.get("scopes") or ()]
    requirements += (spec.get("scopeSelector") or {}).get("matchExpressions") or ()
    if not requirements:
        return True
    if qualified == "pods":
        return all(_pod_in_scope(requirement, obj) for requirement in requirements)
    return qualified == "persistentvolumeclaims" and all(
        _claim_in_scope(requirement, obj) for requirement in requirements
    )


def _pod_in_scope(requirement: Object, pod: Object) -> bool:
    spec = pod.get("spec") or {}
    if requirement.get("scopeName") == "PriorityClass":
        return _matches_requirement(requirement, {spec.get("priorityClassName") or ""} - {""})
    check = _SCOPES.get(str(requirement.get("scopeName")))
    return check is not None and check(spec)


def _claim_in_scope(requirement: Object, claim: Object) -> bool:
    """Match a claim by its requested, current and target VolumeAttributesClass."""
    if requirement.get("scopeName") != "VolumeAttributesClass":
        return False
    spec, status = claim.get("spec") or {}, claim.get("status") or {}
    names = {
        spec.get("volumeAttributesClassName"),
        status.get("currentVolumeAttributesClassName"),
        (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName"),
    }
    return _matches_requirement(requirement, {str(name) for name in names if name})


def _matches_requirement(requirement: Object, names: set[str]) -> bool:
    """Evaluate the requirement like a label selector, matching if any of the names matches."""
    values = set(requirement.get("values") or ())
    responses = {
        "Exists": bool(names),
        "DoesNotExist": not names,
        "In": bool(names & values),
        "NotIn": not names or bool(names - values),
    }
    return responses.get(str(requirement.get("operator")), False)


def _is_terminating(spec: Object) -> bool:
    return spec.get("activeDeadlineSeconds") is not None


def _crosses_namespaces(spec: Object) -> bool:
    affinity = spec.get("affinity") or {}
    for kind in ("podAffinity", "podAntiAffinity"):
        terms = affinity.get(kind) or {}
        required = terms.get("requiredDuringSchedulingIgnoredDuringExecution") or ()
        preferred = terms.get("preferredDuringSchedulingIgnoredDuringExecution") or ()
        for term in (*required, *(p.get("podAffinityTerm") or {} for p in preferred)):
            if term.get("namespaces") or term.get("namespaceSelector") is not None:
                return True
    return False


_SCOPES: Mapping[str, Callable[[Object], bool]] = {
    "Terminating": _is_terminating,
    "NotTerminating": lambda spec: not _is_terminating(spec),
    "BestEffort": lambda spec: qos_class(spec) == "BestEffort",
    "NotBestEffort": lambda spec: qos_class(spec) != "BestEffort",
    "CrossNamespacePodAffinity": _crosses_namespaces,
}
