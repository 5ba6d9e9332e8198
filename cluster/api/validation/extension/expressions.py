"""
Validation of the matchConditions of webhooks and admission policies.

The CEL engine is loaded only when a configuration has an expression. Source: k8s.io/kubernetes,
pkg/apis/admissionregistration/validation (validateMatchConditions).
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cluster.api.validation.rules import Errors, listed, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

if TYPE_CHECKING:
    from cluster.api.cel.environment import Environment

MATCH_CONDITION_LIMIT = 64


def validate_match_conditions(path: str, holder: Object, *, params: bool = False) -> Errors:
    """Validate `holder`'s matchConditions at `path`. If `params` is set, they may use the `params` variable."""
    conditions = listed(holder, "matchConditions")
    errors: Errors = []
    environment = _with_params() if params and conditions else None
    if len(conditions) > MATCH_CONDITION_LIMIT:
        errors.append(field_errors.too_many(path, len(conditions), MATCH_CONDITION_LIMIT))
    seen: set[str] = set()
    for index, condition in enumerate(conditions):
        location, name = f"{path}[{index}]", text(condition, "name")
        errors += validate_expression(f"{location}.expression", text(condition, "expression").strip(), environment)
        if not name:
            errors.append(field_errors.required(f"{location}.name"))
            continue
        errors += [field_errors.invalid(f"{location}.name", name, error) for error in names.qualified_name(name)]
        if name in seen:
            errors.append(field_errors.duplicate(f"{location}.name", name))
        seen.add(name)
    return errors


def _with_params() -> "Environment":
    from cluster.api.cel import admission

    return admission.environment(params=True)


def validate_expression(
    path: str,
    expression: str,
    environment: "Environment | None" = None,
    wanted: Sequence[str] = ("bool",),
    missing: str = "",
) -> Errors:
    """Validate an expression, by default as a match condition without params. `missing` is the error if empty."""
    from cluster.api.cel import admission
    from cluster.api.cel.values import CompileError

    if not expression.strip():
        return [field_errors.required(path, missing)]
    try:
        result = (environment or admission.environment()).compile(expression).result
    except CompileError as error:
        return [field_errors.invalid(path, expression, f"compilation failed: {error}")]
    if not wanted or result in wanted:
        return []
    kinds = wanted[0] if len(wanted) == 1 else f"one of [{' '.join(wanted)}]"
    return [field_errors.invalid(path, expression, f"must evaluate to {kinds} but got {result}")]
