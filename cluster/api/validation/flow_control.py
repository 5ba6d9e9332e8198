"""
Validation of FlowSchemas and PriorityLevelConfigurations (API Priority and Fairness).

Source: k8s.io/kubernetes, pkg/apis/flowcontrol/validation/validation.go.
"""

import functools
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import orjson

from cluster.api.internal_types import internal, shown
from cluster.api.validation.rules import Errors, each, listed, mapping, named, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

EXEMPT, CATCH_ALL = "exempt", "catch-all"
_OBJECTS = Path(__file__).parents[1] / "tables/bootstrap_objects.json"
_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch")
_PRECEDENCE_LIMIT, _QUEUES_LIMIT, _HASH_BITS = 10_000, 10_000_000, 60
_NAMESPACE = "each member of this list must be '*' or a DNS-1123 label; "
_SUBJECTS = {"ServiceAccount": "serviceAccount", "User": "user", "Group": "group"}


@functools.cache
def _fixed_specs() -> Mapping[tuple[str, str], Object]:
    """Return the specs of the mandatory objects, by kind and name."""
    objects = orjson.loads(_OBJECTS.read_bytes())
    named_objects = {(obj["kind"], obj["metadata"].get("name", "")): obj.get("spec") or {} for obj in objects}
    return {key: spec for key, spec in named_objects.items() if key[1] in (EXEMPT, CATCH_ALL)}


def validate_flow_schema(schema: Object) -> Errors:
    spec, name = mapping(schema, "spec"), text(mapping(schema, "metadata"), "name")
    errors = _check_precedence(spec.get("matchingPrecedence") or 0, name)
    method = spec.get("distinguisherMethod")
    if method is not None and text(method, "type") not in ("ByNamespace", "ByUser"):
        value = shown("flowcontrol.FlowDistinguisherMethod", method)
        errors.append(field_errors.not_supported("spec.distinguisherMethod.type", value, ("ByNamespace", "ByUser")))
    level = text(mapping(spec, "priorityLevelConfiguration"), "name")
    path = "spec.priorityLevelConfiguration.name"
    errors += (
        named(path, level, names.dns_subdomain)
        if level
        else [field_errors.required(path, "must reference a priority level")]
    )
    errors += each("spec.rules", listed(spec, "rules"), _check_rule)
    errors += _check_fixed("FlowSchema", name, spec, f"spec of '{name}' must equal the fixed value")
    return errors + _check_conditions(schema)


def _check_precedence(precedence: int, name: str) -> Errors:
    detail = ""
    if precedence <= 0:
        detail = "must be a positive value"
    elif precedence > _PRECEDENCE_LIMIT:
        detail = f"must not be greater than {_PRECEDENCE_LIMIT}"
    elif precedence == 1 and name != EXEMPT:
        detail = "only the schema named 'exempt' may have matchingPrecedence 1"
    return [field_errors.invalid("spec.matchingPrecedence", precedence, detail)] if detail else []


def _check_fixed(kind: str, name: str, spec: Object, detail: str, free: str = "") -> Errors:
    fixed = _fixed_specs().get((kind, name))
    if fixed is None:
        return []
    form = f"flowcontrol.{kind}Spec"
    actual, wanted = internal(form, {**spec, free: None}), internal(form, {**fixed, free: None})
    return [] if actual == wanted else [field_errors.invalid("spec", shown(form, spec), detail)]


def _check_conditions(holder: Object) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, condition in enumerate(listed(mapping(holder, "status"), "conditions")):
        path, kind = f"status.conditions[{index}].type", text(condition, "type")
        if kind in seen:
            errors.append(field_errors.duplicate(path, kind))
        seen.add(kind)
        if not kind:
            errors.append(field_errors.required(path))
    return errors


def validate_conditions(new: Object, old: Object) -> Errors:
    """Validate the status of either kind."""
    return _check_conditions(new)


def _check_rule(path: str, rule: Object) -> Errors:
    subjects, resources, others = (listed(rule, key) for key in ("subjects", "resourceRules", "nonResourceRules"))
    errors = each(f"{path}.subjects", subjects, _check_subject)
    if not subjects:
        errors.append(field_errors.required(f"{path}.subjects", "subjects must contain at least one value"))
    if not resources and not others:
        detail = "at least one of resourceRules and nonResourceRules has to be non-empty"
        errors.append(field_errors.required(path, detail))
    errors += each(f"{path}.resourceRules", resources, _check_resources)
    return errors + each(f"{path}.nonResourceRules", others, _check_paths)


def _check_subject(path: str, subject: Object) -> Errors:
    kind = text(subject, "kind")
    key = _SUBJECTS.get(kind)
    if key is None:
        return [field_errors.not_supported(f"{path}.kind", kind, ("Group", "ServiceAccount", "User"))]
    details, location = subject.get(key), f"{path}.{key}"
    errors: Errors = []
    if details is None:
        errors.append(field_errors.required(location, f"{key} is required when subject kind is '{kind}'"))
    elif not text(details, "name"):
        errors.append(field_errors.required(f"{location}.name"))
    elif kind == "ServiceAccount" and details["name"] != "*":
        errors += named(f"{location}.name", details["name"], names.dns_subdomain)
    if kind == "ServiceAccount" and details is not None:
        namespace = text(details, "namespace")
        errors += (
            named(f"{location}.namespace", namespace, names.dns_label)
            if namespace
            else [field_errors.required(f"{location}.namespace", "must specify namespace for service account")]
        )
    return errors + [
        field_errors.forbidden(f"{path}.{other}", f"{other} is forbidden when subject kind is not '{wanted}'")
        for wanted, other in _SUBJECTS.items()
        if other != key and subject.get(other) is not None
    ]


def _check_verbs(path: str, verbs: Sequence[str]) -> Errors:
    if not verbs:
        return [field_errors.required(path, "verbs must contain at least one value")]
    if "*" in verbs:
        return _check_wildcard(path, verbs, "verbs")
    return [] if set(verbs) <= set(_VERBS) else [field_errors.not_supported(path, list(verbs), _VERBS)]


def _check_wildcard(path: str, values: Sequence[str], noun: str) -> Errors:
    if "*" not in values or len(values) == 1:
        return []
    return [field_errors.invalid(path, list(values), f"if '*' is present, must not specify other {noun}")]


def _check_resources(path: str, rule: Object) -> Errors:
    errors = _check_verbs(f"{path}.verbs", listed(rule, "verbs"))
    for key, noun in (("apiGroups", "api group"), ("resources", "resource")):
        if values := listed(rule, key):
            errors += _check_wildcard(f"{path}.{key}", values, f"{noun}s")
        else:
            errors.append(field_errors.required(f"{path}.{key}", f"resource rules must supply at least one {noun}"))
    namespaces, location = listed(rule, "namespaces"), f"{path}.namespaces"
    if not namespaces and not rule.get("clusterScope"):
        detail = "resource rules that are not cluster scoped must supply at least one namespace"
        errors.append(field_errors.required(location, detail))
    if "*" in namespaces:
        return errors + _check_wildcard(location, namespaces, "namespaces")
    return errors + [
        field_errors.invalid(f"{location}[{index}]", namespace, _NAMESPACE + error)
        for index, namespace in enumerate(namespaces)
        for error in names.dns_label(namespace)
    ]


def _check_paths(path: str, rule: Object) -> Errors:
    errors = _check_verbs(f"{path}.verbs", listed(rule, "verbs"))
    urls, location = listed(rule, "nonResourceURLs"), f"{path}.nonResourceURLs"
    if not urls:
        return [*errors, field_errors.required(location, "nonResourceURLs must contain at least one value")]
    if "*" in urls:
        return errors + _check_wildcard(location, urls, "non-resource URLs")
    faults = [(index, url, _path_error(url)) for index, url in enumerate(urls)]
    return errors + [field_errors.invalid(f"{location}[{index}]", url, error) for index, url, error in faults if error]


def _path_error(url: str) -> str:
    if not url:
        return "must not be empty"
    if not url.startswith("/"):
        return "must start with slash"
    if " " in url:
        return "must not contain white-space"
    if "//" in url:
        return "must not contain double slash"
    if url.count("*") > 1 or ("*" in url and not url.endswith("/*")):
        return "wildcard can only do suffix matching"
    return ""


def validate_priority_level(level: Object) -> Errors:
    spec, name = mapping(level, "spec"), text(mapping(level, "metadata"), "name")
    kind, limited, exempt = text(spec, "type"), spec.get("limited"), spec.get("exempt")
    errors: Errors = []
    if (name == EXEMPT) != (kind == "Exempt"):
        detail = "must be 'Exempt' if and only if `name` is 'exempt'"
        errors.append(field_errors.invalid("spec.type", kind, detail))
    if kind == "Exempt":
        if limited is not None:
            errors.append(field_errors.forbidden("spec.limited", "must be nil if the type is not Limited"))
        errors += _check_shares("spec.exempt", exempt or {}) + _check_lending("spec.exempt", exempt or {})
    elif kind == "Limited":
        if exempt is not None:
            errors.append(field_errors.forbidden("spec.exempt", "must be nil if the type is Limited"))
        if limited is None:
            errors.append(field_errors.required("spec.limited", "must not be empty when type is Limited"))
        else:
            errors += _check_limited("spec.limited", limited)
    else:
        errors.append(field_errors.not_supported("spec.type", kind, ("Exempt", "Limited")))
    if name == EXEMPT:
        detail = "spec of 'exempt' except the 'spec.exempt' field must equal the fixed value"
        errors += _check_fixed("PriorityLevelConfiguration", name, spec, detail, "exempt")
    else:
        detail = f"spec of '{name}' must equal the fixed value"
        errors += _check_fixed("PriorityLevelConfiguration", name, spec, detail)
    return errors + _check_conditions(level)


def _check_shares(path: str, holder: Object) -> Errors:
    errors: Errors = []
    if (shares := holder.get("nominalConcurrencyShares") or 0) < 0:
        errors.append(
            field_errors.invalid(f"{path}.nominalConcurrencyShares", shares, "must be a non-negative integer")
        )
    return errors


def _check_lending(path: str, holder: Object) -> Errors:
    percent = holder.get("lendablePercent")
    if percent is None or 0 <= percent <= 100:
        return []
    return [field_errors.invalid(f"{path}.lendablePercent", percent, "must be between 0 and 100, inclusive")]


def _check_limited(path: str, limited: Object) -> Errors:
    errors = _check_shares(path, limited)
    response, field_path = mapping(limited, "limitResponse"), f"{path}.limitResponse"
    kind, queuing = text(response, "type"), response.get("queuing")
    if kind == "Reject":
        if queuing is not None:
            detail = "must be nil if limited.limitResponse.type is not Limited"
            errors.append(field_errors.forbidden(f"{field_path}.queuing", detail))
    elif kind != "Queue":
        errors.append(field_errors.not_supported(f"{field_path}.type", kind, ("Queue", "Reject")))
    elif queuing is None:
        detail = "must not be empty if limited.limitResponse.type is Limited"
        errors.append(field_errors.required(f"{field_path}.queuing", detail))
    else:
        errors += _check_queuing(f"{field_path}.queuing", queuing)
    errors += _check_lending(path, limited)
    if (percent := limited.get("borrowingLimitPercent") or 0) < 0:
        detail = "if specified, must be a non-negative integer"
        errors.append(field_errors.invalid(f"{path}.borrowingLimitPercent", percent, detail))
    return errors


def _check_queuing(path: str, queuing: Object) -> Errors:
    length, queues, hand = (queuing.get(key) or 0 for key in ("queueLengthLimit", "queues", "handSize"))
    errors: list[tuple[str, Any, str]] = []
    if length <= 0:
        errors.append(("queueLengthLimit", length, "must be positive"))
    if queues <= 0:
        errors.append(("queues", queues, "must be positive"))
    elif queues > _QUEUES_LIMIT:
        errors.append(("queues", queues, f"must not be greater than {_QUEUES_LIMIT}"))
    if hand <= 0:
        errors.append(("handSize", hand, "must be positive"))
    elif hand > queues:
        errors.append(("handSize", hand, f"should not be greater than queues ({queues})"))
    elif math.ceil(math.log2(queues) * hand) > _HASH_BITS:
        detail = (
            f"required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {_HASH_BITS}"
        )
        errors.append(("handSize", hand, detail))
    return [field_errors.invalid(f"{path}.{key}", value, detail) for key, value, detail in errors]
