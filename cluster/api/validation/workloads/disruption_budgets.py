"""
Validation of PodDisruptionBudgets.

Source: k8s.io/kubernetes, pkg/apis/policy/validation.
"""

from cluster.api.internal_types import shown
from cluster.api.validation.conditions import validate_conditions
from cluster.api.validation.rules import Errors, at_most_100_percent, mapping, not_negative, one_of, percent_or_number
from cluster.api.validation.selectors import validate_selector
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

_COUNTS = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")


def validate_disruption_budget(budget: Object) -> Errors:
    spec = mapping(budget, "spec")
    least, most = spec.get("minAvailable"), spec.get("maxUnavailable")
    errors: Errors = []
    if least is not None and most is not None:
        value = shown("policy.PodDisruptionBudgetSpec", spec)
        errors.append(field_errors.invalid("spec", value, "minAvailable and maxUnavailable cannot be both set"))
    for key, bound in (("minAvailable", least), ("maxUnavailable", most)):
        if bound is not None:
            errors += percent_or_number(f"spec.{key}", bound) + at_most_100_percent(f"spec.{key}", bound)
    errors += validate_selector("spec.selector", spec.get("selector"))
    if (policy := spec.get("unhealthyPodEvictionPolicy")) is not None:
        errors += one_of("spec.unhealthyPodEvictionPolicy", policy, ("AlwaysAllow", "IfHealthyBudget"))
    return errors


def validate_disruption_budget_status(new: Object, old: Object) -> Errors:
    status = mapping(new, "status")
    errors = validate_conditions("status.conditions", status)
    for key in _COUNTS:
        errors += not_negative(f"status.{key}", status.get(key))
    return errors
