"""
ValidatingAdmissionPolicy: evaluates the policies and applies each binding's validation actions.

The messages are upstream's.
Source: k8s.io/apiserver, pkg/admission/plugin/policy/validating: validator.go, dispatcher.go.
"""

import functools
from dataclasses import dataclass, field
from typing import Any

import orjson

from cluster.api.cel.costs import REQUEST_BUDGET
from cluster.api.cel.values import CelError, type_name
from cluster.apiserver.admission.policies.bindings import Binding, BoundPolicies, Misconfigured
from cluster.apiserver.admission.policies.programs import Policy, Validation
from cluster.apiserver.matching import evaluation
from cluster.apiserver.matching.evaluation import Evaluation, Inputs, OutOfBudgetError
from cluster.apiserver.requests import AdmissionRequest, Authorizer, refuse
from cluster.machinery.status_errors import Forbidden

MESSAGE_LIMIT = 5 * 1024
"""The maximum size in bytes of a messageExpression result. Longer results are ignored."""
ANNOTATION_LIMIT = 10 * 1024
FAILURE_ANNOTATION = "validation.policy.admission.k8s.io/validation_failure"
_CODES = {"Forbidden": 403, "Unauthorized": 401, "RequestEntityTooLarge": 413, "Invalid": 422}


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed validation, or an evaluation error under failure policy Fail."""

    message: str
    reason: str = ""
    index: int = 0


@dataclass(slots=True)
class Outcome:
    failures: list[Failure] = field(default_factory=list)
    annotations: list[tuple[str, str]] = field(default_factory=list)
    annotation_errors: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Denial:
    policy: Policy
    binding: Binding | None
    failure: Failure


async def admit(bound: BoundPolicies, authorizer: Authorizer | None, request: AdmissionRequest) -> None:
    """Validate the request. Raises Forbidden with the policy's reason and code."""
    denials: list[_Denial] = []
    annotations: dict[tuple[str, str], dict[str, None]] = {}
    async for invocation in bound.invocations(request):
        if isinstance(invocation, Misconfigured):
            if invocation.policy.fails:
                denials.append(_Denial(invocation.policy, invocation.binding, Failure(invocation.message)))
            continue
        inputs = await bound.inputs(request, invocation)
        policy = invocation.policy
        outcome = await evaluation.evaluate(
            functools.partial(evaluate_policy, policy, inputs), REQUEST_BUDGET, request, authorizer
        )
        for failure in outcome.failures:
            denials += _apply_actions(request, policy, invocation.binding, failure)
        denials += [_Denial(policy, invocation.binding, Failure(error)) for error in outcome.annotation_errors]
        for key, value in outcome.annotations:
            annotations.setdefault((policy.name, key), {})[value] = None
    for (name, key), values in annotations.items():
        request.annotations[f"{name}/{key}"] = ", ".join(values)
    if denials:
        raise _denial_error(request, denials[0])


def _apply_actions(request: AdmissionRequest, policy: Policy, binding: Binding, failure: Failure) -> list[_Denial]:
    denials = []
    for action in binding.actions:
        match action:
            case "Deny":
                denials.append(_Denial(policy, binding, failure))
            case "Warn":
                request.warnings.append(
                    f"Validation failed for ValidatingAdmissionPolicy '{policy.name}' with binding '{binding.name}': "
                    f"{failure.message}"
                )
            case "Audit":
                annotation = {
                    "message": failure.message,
                    "policy": policy.name,
                    "binding": binding.name,
                    "expressionIndex": failure.index,
                    "validationActions": list(binding.actions),
                }
                request.annotations.setdefault(FAILURE_ANNOTATION, orjson.dumps([annotation]).decode())
            case _:
                continue
    return denials


def _denial_error(request: AdmissionRequest, denial: _Denial) -> Forbidden:
    with_binding = f" with binding '{denial.binding.name}'" if denial.binding is not None else ""
    message = f"ValidatingAdmissionPolicy '{denial.policy.name}'{with_binding} denied request: {denial.failure.message}"
    plain = refuse(request, message)
    reason = denial.failure.reason or "Invalid"
    details = {**(plain.details or {}), "causes": [{"message": message}]}
    return Forbidden(plain.message, details=details, reason=reason, code=_CODES.get(reason, 422))


def evaluate_policy(policy: Policy, inputs: Inputs, current: Evaluation) -> Outcome:
    """Evaluate a policy for a request and one set of params."""
    outcome = Outcome()
    variables = policy.scope(current, inputs.variables(current.known))
    matched = policy.conditions.match(current.for_match_conditions(), variables)
    if matched.error:
        outcome.failures.append(Failure(matched.error))
    if not matched.matches:
        return outcome
    try:
        for index, validation in enumerate(policy.validations):
            failure = _failure(policy, validation, index, variables, current)
            if failure is not None:
                outcome.failures.append(failure)
    except OutOfBudgetError as error:
        return Outcome([Failure(str(error))] if policy.fails else [])
    for key, expression in policy.annotations:
        try:
            value = expression.value(current, variables)
        except CelError as error:
            if policy.fails:
                outcome.annotation_errors.append(str(error))
            continue
        if isinstance(value, str):
            if text := value.strip():
                outcome.annotations.append((key, text.encode()[:ANNOTATION_LIMIT].decode(errors="ignore")))
        elif value is not None:
            outcome.annotation_errors.append(
                f"valueExpression '{expression.text}' resulted in unsupported return type: {type_name(value)}. "
                "Return type must be either string or null."
            )
    return outcome


def _failure(
    policy: Policy, validation: Validation, index: int, variables: dict[str, Any], current: Evaluation
) -> Failure | None:
    try:
        result = validation.expression.value(current, variables)
    except OutOfBudgetError:
        raise
    except CelError as error:
        return Failure(str(error), index=index) if policy.fails else None
    if result is True:
        return None
    message = _evaluate_message(validation, variables, current) or validation.message.strip()
    return Failure(message or f"failed expression: {validation.expression.text.strip()}", validation.reason, index)


def _evaluate_message(validation: Validation, variables: dict[str, Any], current: Evaluation) -> str:
    """Return the result of the messageExpression, or an empty string if it fails or is not a valid message."""
    if validation.message_expression is None:
        return ""
    try:
        text = validation.message_expression.value(current, variables)
    except CelError:
        return ""  # upstream falls back to the fixed message as well
    text = text.strip() if isinstance(text, str) else ""
    return "" if "\n" in text or len(text.encode()) > MESSAGE_LIMIT else text
