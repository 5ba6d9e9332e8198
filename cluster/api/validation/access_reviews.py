"""
Validation of SubjectAccessReviews and their self and local variants.

Source: k8s.io/kubernetes, pkg/apis/authorization/validation.
"""

from cluster.api.internal_types import shown
from cluster.api.validation.rules import Errors, listed, mapping, named, text
from cluster.api.validation.selectors import check_presence_of_values
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_PATH = "authorization.NonResourceAttributes"


def validate_access_review(review: Object) -> Errors:
    """Validate a review of any of the three kinds."""
    spec, kind, metadata = mapping(review, "spec"), text(review, "kind"), mapping(review, "metadata")
    resource, path = spec.get("resourceAttributes"), spec.get("nonResourceAttributes")
    errors: Errors = []
    if resource is not None and path is not None:
        detail = "cannot be specified in combination with resourceAttributes"
        errors.append(field_errors.invalid("spec.nonResourceAttributes", shown(_PATH, path), detail))
    if resource is None and path is None:
        detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
        errors.append(field_errors.invalid("spec.resourceAttributes", None, detail))
    if not kind.startswith("Self") and not text(spec, "user") and not listed(spec, "groups"):
        errors.append(field_errors.invalid("spec.user", "", "at least one of user or group must be specified"))
    for key in ("fieldSelector", "labelSelector"):
        if (selector := mapping(spec, "resourceAttributes").get(key)) is not None:
            errors += _check_selector(f"spec.resourceAttributes.{key}", selector, of_labels=key == "labelSelector")
    local = kind.startswith("Local")
    if {key for key, value in metadata.items() if value} - {"managedFields", "namespace" if local else ""}:
        detail = "must be empty except for namespace" if local else "must be empty"
        errors.append(field_errors.invalid("metadata", metadata, detail))
    return errors + (_check_local_review(spec, text(metadata, "namespace")) if local else [])


def _check_local_review(spec: Object, namespace: str) -> Errors:
    """Require that a LocalSubjectAccessReview refers only to its own namespace."""
    errors: Errors = []
    resource, path = spec.get("resourceAttributes"), spec.get("nonResourceAttributes")
    if resource is not None and text(resource, "namespace") != namespace:
        location = "spec.resourceAttributes.namespace"
        errors.append(field_errors.invalid(location, text(resource, "namespace"), "must match metadata.namespace"))
    if path is not None:
        detail = "disallowed on this kind of request"
        errors.append(field_errors.invalid("spec.nonResourceAttributes", shown(_PATH, path), detail))
    return errors


def _check_selector(path: str, selector: Object, *, of_labels: bool) -> Errors:
    raw, requirements = text(selector, "rawSelector"), listed(selector, "requirements")
    errors: Errors = []
    if raw and requirements:
        detail = "may not specified at the same time as requirements"
        errors.append(field_errors.invalid(f"{path}.rawSelector", raw, detail))
    if not raw and not requirements:
        detail = f"when {path} is specified, requirements or rawSelector is required"
        errors.append(field_errors.required(f"{path}.requirements", detail))
    for index, requirement in enumerate(requirements):
        location, key = f"{path}.requirements[{index}]", text(requirement, "key")
        values = listed(requirement, "values")
        if not of_labels and not key:
            errors.append(field_errors.required(f"{location}.key", "must be specified"))
        # Unknown operators are allowed, because a newer client may send them.
        errors += check_presence_of_values(location, text(requirement, "operator"), values)
        if of_labels:
            errors += named(f"{location}.key", key, names.qualified_name)
            for number, value in enumerate(values):
                errors += named(f"{location}.values[{number}]", value, names.label_value)
    return errors
