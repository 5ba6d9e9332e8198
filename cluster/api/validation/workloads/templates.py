"""Validation of selectors and Pod templates, shared by all workloads."""

from cluster.api.validation.rules import Errors, mapping, text
from cluster.api.validation.selectors import in_order, is_empty, validate_selector
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

MISMATCH = "`selector` does not match template `labels`"


def selector_matches(selector: Object | None, labels: Object) -> bool:
    """Return whether the selector matches the labels. None matches nothing."""
    if selector is None:
        return False
    if any(labels.get(key) != value for key, value in (selector.get("matchLabels") or {}).items()):
        return False
    return all(_expression_matches(expression, labels) for expression in selector.get("matchExpressions") or ())


def _expression_matches(expression: Object, labels: Object) -> bool:
    key, values = expression.get("key") or "", expression.get("values") or ()
    match expression.get("operator"):
        case "In":
            return key in labels and labels[key] in values
        case "NotIn":
            return key not in labels or labels[key] not in values
        case "Exists":
            return key in labels
        case _:
            return key not in labels


def validate_workload_selector(
    spec: Object, noun: str, unusable: str = "invalid label selector"
) -> tuple[bool, Errors]:
    """
    Require a valid, non-empty selector.

    Returns whether the selector can be evaluated, and the errors. `noun` is the kind's name in the message.
    """
    selector = spec.get("selector")
    if selector is None:
        return True, [field_errors.required("spec.selector")]
    errors = validate_selector("spec.selector", selector)
    usable = not errors
    if is_empty(selector):
        errors.append(
            field_errors.invalid("spec.selector", in_order(selector), f"empty selector is invalid for {noun}")
        )
    if not usable:
        errors.append(field_errors.invalid("spec.selector", in_order(selector), unusable))
    return usable, errors


def check_labels(spec: Object) -> Errors:
    """Require that the workload's selector matches its template's labels."""
    labels = mapping(mapping(spec, "template"), "metadata").get("labels")
    if selector_matches(spec.get("selector"), labels or {}):
        return []
    return [field_errors.invalid("spec.template.metadata.labels", labels, MISMATCH)]


def check_long_running(template: Object, kind: str) -> Errors:
    """Require a template for long-running Pods: restartPolicy Always and no deadline."""
    spec = mapping(template, "spec")
    policy = text(spec, "restartPolicy")
    errors: Errors = []
    if policy != "Always":
        errors.append(field_errors.not_supported("spec.template.spec.restartPolicy", policy, ("Always",)))
    if spec.get("activeDeadlineSeconds") is not None:
        detail = f"activeDeadlineSeconds in {kind} is not Supported"
        errors.append(field_errors.forbidden("spec.template.spec.activeDeadlineSeconds", detail))
    return errors
