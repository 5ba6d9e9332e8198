"""Validation of Pod scheduling constraints: affinity, tolerations, topology spread and node selectors."""

from collections.abc import Sequence

from cluster.api.validation.rules import Errors, each, listed, mapping, named, one_of, text, within
from cluster.api.validation.selectors import SET_OPERATORS, check_presence_of_values, validate_selector
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")


def validate_affinity(path: str, affinity: Object | None) -> Errors:
    if not affinity:
        return []
    errors: Errors = []
    if (node := affinity.get("nodeAffinity")) is not None:
        errors += _check_node_affinity(f"{path}.nodeAffinity", node)
    for key in ("podAffinity", "podAntiAffinity"):
        if (pod := affinity.get(key)) is not None:
            errors += each(f"{path}.{key}.{_REQUIRED}", listed(pod, _REQUIRED), _check_pod_term)
            errors += each(f"{path}.{key}.{_PREFERRED}", listed(pod, _PREFERRED), _check_weighted_pod_term)
    return errors


def _check_node_affinity(path: str, affinity: Object) -> Errors:
    errors: Errors = []
    if (required := affinity.get(_REQUIRED)) is not None:
        errors += validate_node_selector(f"{path}.{_REQUIRED}", required)
    return errors + each(f"{path}.{_PREFERRED}", listed(affinity, _PREFERRED), _check_preferred_node_term)


def validate_node_selector(path: str, selector: Object) -> Errors:
    terms = listed(selector, "nodeSelectorTerms")
    if not terms:
        detail = "must have at least one node selector term"
        return [field_errors.required(f"{path}.nodeSelectorTerms", detail)]
    return each(f"{path}.nodeSelectorTerms", terms, _check_required_term)


def _check_node_term(path: str, term: Object) -> Errors:
    errors = each(f"{path}.matchExpressions", listed(term, "matchExpressions"), _check_node_requirement)
    return errors + each(f"{path}.matchFields", listed(term, "matchFields"), _check_node_field)


def _check_node_requirement(path: str, requirement: Object) -> Errors:
    operator, values = text(requirement, "operator"), listed(requirement, "values")
    errors = check_presence_of_values(path, operator, values)
    if operator in ("Gt", "Lt"):
        if len(values) != 1:
            detail = "must be specified single value when `operator` is 'Lt' or 'Gt'"
            errors.append(field_errors.required(f"{path}.values", detail))
    elif operator not in SET_OPERATORS:
        errors.append(field_errors.invalid(f"{path}.operator", operator, "not a valid selector operator"))
    return errors + named(f"{path}.key", text(requirement, "key"), names.qualified_name)


def _check_required_term(path: str, term: Object) -> Errors:
    """Validate a required term. Unlike in a preferred term, the values must be valid label values."""
    errors: Errors = []
    for index, requirement in enumerate(listed(term, "matchExpressions")):
        field_path = f"{path}.matchExpressions[{index}]"
        errors += _check_node_requirement(field_path, requirement)
        for number, value in enumerate(listed(requirement, "values")):
            errors += named(f"{field_path}.values[{number}]", value, names.label_value)
    return errors + each(f"{path}.matchFields", listed(term, "matchFields"), _check_node_field)


def _check_node_field(path: str, requirement: Object) -> Errors:
    errors: Errors = []
    operator, values, key = text(requirement, "operator"), listed(requirement, "values"), text(requirement, "key")
    if operator not in ("In", "NotIn"):
        errors.append(field_errors.invalid(f"{path}.operator", operator, "not a valid selector operator"))
    elif len(values) != 1:
        detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
        errors.append(field_errors.required(f"{path}.values", detail))
    if key != "metadata.name":
        errors.append(field_errors.invalid(f"{path}.key", key, "not a valid field selector key"))
        return errors
    for index, value in enumerate(values):
        errors += named(f"{path}.values[{index}]", value, names.dns_subdomain)
    return errors


def _check_preferred_node_term(path: str, term: Object) -> Errors:
    errors = _check_weight(path, term)
    return errors + _check_node_term(f"{path}.preference", mapping(term, "preference"))


def _check_weight(path: str, term: Object) -> Errors:
    weight = term.get("weight") or 0
    if 1 <= weight <= 100:
        return []
    return [field_errors.invalid(f"{path}.weight", weight, "must be in the range 1-100")]


def _check_weighted_pod_term(path: str, term: Object) -> Errors:
    return _check_weight(path, term) + _check_pod_term(f"{path}.podAffinityTerm", mapping(term, "podAffinityTerm"))


def _check_pod_term(path: str, term: Object) -> Errors:
    errors = validate_selector(f"{path}.labelSelector", term.get("labelSelector"))
    errors += validate_selector(f"{path}.namespaceSelector", term.get("namespaceSelector"))
    for namespace in listed(term, "namespaces"):
        errors += named(f"{path}.namespace", namespace, names.dns_label)
    errors += _check_label_keys(path, term)
    key = text(term, "topologyKey")
    if not key:
        errors.append(field_errors.required(f"{path}.topologyKey", "can not be empty"))
    return errors + named(f"{path}.topologyKey", key, names.qualified_name)


def _check_label_keys(path: str, holder: Object) -> Errors:
    """Validate matchLabelKeys and mismatchLabelKeys."""
    alike, unlike = listed(holder, "matchLabelKeys"), listed(holder, "mismatchLabelKeys")
    if not alike and not unlike:
        return []
    selector = holder.get("labelSelector")
    errors: Errors = []
    for field_path, keys in ((f"{path}.matchLabelKeys", alike), (f"{path}.mismatchLabelKeys", unlike)):
        if keys and selector is None:
            errors.append(field_errors.forbidden(field_path, "must not be specified when labelSelector is not set"))
        elif keys:
            errors += [
                error
                for index, key in enumerate(keys)
                for error in named(f"{field_path}[{index}]", key, names.qualified_name)
            ]
    positions = {key: index for index, key in reversed(list(enumerate(alike)))}
    mismatched = set(unlike)
    chosen = set(mapping(selector or {}, "matchLabels"))
    for expression in listed(selector or {}, "matchExpressions"):
        key = text(expression, "key")
        if key in positions and key in chosen:
            detail = "exists in both matchLabelKeys and labelSelector"
            errors.append(field_errors.invalid(f"{path}[{positions[key]}]", key, detail))
        chosen.add(key)
    return errors + [
        field_errors.invalid(
            f"{path}.matchLabelKeys[{index}]", key, "exists in both matchLabelKeys and mismatchLabelKeys"
        )
        for index, key in enumerate(alike)
        if key in mismatched
    ]


def validate_tolerations(path: str, tolerations: Sequence[Object]) -> Errors:
    return each(path, tolerations, _check_toleration)


def _check_toleration(path: str, toleration: Object) -> Errors:
    errors: Errors = []
    key, operator, value = text(toleration, "key"), text(toleration, "operator"), text(toleration, "value")
    effect, seconds = text(toleration, "effect"), toleration.get("tolerationSeconds")
    if key:
        errors += named(f"{path}.key", key, names.qualified_name)
    elif operator != "Exists":
        detail = 'operator must be Exists when `key` is empty, which means "match all values and all keys"'
        errors.append(field_errors.invalid(f"{path}.operator", operator, detail))
    if seconds is not None and effect != "NoExecute":
        detail = "effect must be 'NoExecute' when `tolerationSeconds` is set"
        errors.append(field_errors.invalid(f"{path}.effect", effect, detail))
    if operator in ("", "Equal"):
        if faults := names.label_value(value):
            errors.append(field_errors.invalid(f"{path}.operator", value, ";".join(faults)))
    elif operator == "Exists":
        if value:
            detail = "value must be empty when `operator` is 'Exists'"
            errors.append(field_errors.invalid(f"{path}.operator", value, detail))
    elif operator in ("Lt", "Gt"):
        errors.append(field_errors.not_supported(f"{path}.operator", operator, ("Equal", "Exists", "Lt", "Gt")))
    else:
        errors.append(field_errors.not_supported(f"{path}.operator", operator, ("Equal", "Exists")))
    return errors + (one_of(f"{path}.effect", effect, _EFFECTS) if effect else [])


def validate_spread(path: str, constraints: Sequence[Object]) -> Errors:
    kinds = [(text(each_one, "topologyKey"), text(each_one, "whenUnsatisfiable")) for each_one in constraints]
    last = {kind: index for index, kind in enumerate(kinds)}
    errors: Errors = []
    for index, constraint in enumerate(constraints):
        errors += _check_spread(f"{path}[{index}]", constraint, repeated=last[kinds[index]] > index)
    return errors


def _check_spread(path: str, constraint: Object, *, repeated: bool) -> Errors:
    """Validate a topology spread constraint. `repeated` is set if a later one has the same key and action."""
    errors: Errors = []
    skew = constraint.get("maxSkew") or 0
    if skew <= 0:
        errors.append(field_errors.invalid(f"{path}.maxSkew", skew, "must be greater than zero"))
    key, action = text(constraint, "topologyKey"), text(constraint, "whenUnsatisfiable")
    if not key:
        errors.append(field_errors.required(f"{path}.topologyKey", "can not be empty"))
    errors += one_of(f"{path}.whenUnsatisfiable", action, ("DoNotSchedule", "ScheduleAnyway"))
    if repeated:
        field_path = f"{path}.{{topologyKey, whenUnsatisfiable}}"
        errors.append(field_errors.duplicate(field_path, f"{{{key}, {action}}}"))
    domains = constraint.get("minDomains")
    if domains is not None:
        if domains <= 0:
            errors.append(field_errors.invalid(f"{path}.minDomains", domains, "must be greater than zero"))
        if action != "DoNotSchedule":
            detail = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
            errors.append(field_errors.invalid(f"{path}.minDomains", domains, detail))
    for policy in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
        if constraint.get(policy) is not None:
            errors += one_of(f"{path}.{policy}", constraint[policy], ("Honor", "Ignore"))
    errors += _check_label_keys(path, constraint)
    return errors + validate_selector(f"{path}.labelSelector", constraint.get("labelSelector"))


def validate_deadline(path: str, seconds: int | None) -> Errors:
    return within(path, seconds, 1, 2**31 - 1)
