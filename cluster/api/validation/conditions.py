"""Validation of standard conditions (`metav1.Condition`)."""

import re

from cluster.api.validation.rules import Errors, listed, named, one_of, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_REASON = re.compile(r"[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?")
_REASON_LIMIT, _MESSAGE_LIMIT = 1024, 32 * 1024


def validate_conditions(path: str, status: Object) -> Errors:
    """Require unique condition types and all mandatory fields."""
    errors: Errors = []
    seen: set[str] = set()
    for index, condition in enumerate(listed(status, "conditions")):
        field_path, kind = f"{path}[{index}]", text(condition, "type")
        if kind in seen:
            errors.append(field_errors.duplicate(f"{field_path}.type", kind))
        seen.add(kind)
        errors += named(f"{field_path}.type", kind, names.qualified_name)
        errors += one_of(f"{field_path}.status", text(condition, "status"), ("False", "True", "Unknown"))
        if (generation := condition.get("observedGeneration") or 0) < 0:
            detail = "must be greater than or equal to zero"
            errors.append(field_errors.invalid(f"{field_path}.observedGeneration", generation, detail))
        if not condition.get("lastTransitionTime"):
            errors.append(field_errors.required(f"{field_path}.lastTransitionTime"))
        errors += _check_reason(f"{field_path}.reason", text(condition, "reason"))
        if len(text(condition, "message")) > _MESSAGE_LIMIT:
            errors.append(field_errors.too_long(f"{field_path}.message", _MESSAGE_LIMIT))
    return errors


def _check_reason(path: str, reason: str) -> Errors:
    if not reason:
        return [field_errors.required(path)]
    errors: Errors = []
    if not _REASON.fullmatch(reason):
        detail = (
            "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric "
            "characters or '_,:', and must end with an alphanumeric character or '_' "
            f"(e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', "
            f"regex used for validation is '{_REASON.pattern}')"
        )
        errors.append(field_errors.invalid(path, reason, detail))
    if len(reason) > _REASON_LIMIT:
        errors.append(field_errors.too_long(path, _REASON_LIMIT))
    return errors
