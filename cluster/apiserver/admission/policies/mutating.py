"""
MutatingAdmissionPolicy: mutates objects with CEL expressions, before the mutating webhooks run.

Source: k8s.io/apiserver, pkg/admission/plugin/policy/mutating (dispatcher.go, patch/); the messages are upstream's.
"""

import functools
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from cluster.api.cel.costs import REQUEST_BUDGET
from cluster.api.cel.values import CelError
from cluster.api.resources import Resource
from cluster.apiserver.admission.policies import patches
from cluster.apiserver.admission.policies.bindings import Binding, BoundPolicies, Invocation, Misconfigured
from cluster.apiserver.admission.policies.patches import PatchError
from cluster.apiserver.admission.policies.programs import Mutation, Policy
from cluster.apiserver.matching import evaluation
from cluster.apiserver.matching.evaluation import Evaluation, Inputs
from cluster.apiserver.matching.match_conditions import Match
from cluster.apiserver.requests import AdmissionRequest, Authorizer, Reinvocation, refuse
from cluster.machinery.field_errors import quoted
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import copy_object
from cluster.machinery.status_errors import Forbidden

_STATE_KEY = "MutatingAdmissionPolicy"
"""The key of this plugin's state in the request's reinvocation context."""
_Key = tuple[str, str, str, str]


@dataclass(slots=True)
class _ReinvocationState:
    """The per-request state that is kept for reinvocation."""

    invoked: set[_Key] = field(default_factory=set)
    """Reinvocable policies that have run since the object last changed."""
    again: set[_Key] = field(default_factory=set)
    """Policies that must be reinvoked."""
    output: Any = None
    """The object after the policies ran."""

    def require_all(self) -> None:
        self.again |= self.invoked
        self.invoked = set()


@dataclass(frozen=True, slots=True)
class _PolicyError:
    policy: Policy
    binding: Binding | None
    message: str
    reason: str = ""

    def __str__(self) -> str:
        if self.binding is None:
            return f"policy {quoted(self.policy.name)} denied request: {self.message}"
        return f"policy '{self.policy.name}' with binding '{self.binding.name}' denied request: {self.message}"


async def admit(bound: BoundPolicies, authorizer: Authorizer | None, request: AdmissionRequest) -> None:
    """Mutate `request.obj`. Raises Forbidden if a policy with failure policy Fail fails."""
    # Match all policies before mutating, so that one policy cannot affect which others apply.
    invocations = [invocation async for invocation in bound.invocations(request)]
    if not invocations:
        return
    reinvocation = request.reinvocation = request.reinvocation or Reinvocation()
    state: _ReinvocationState = reinvocation.state.setdefault(_STATE_KEY, _ReinvocationState())
    if reinvocation.second and not json_equal(state.output, request.obj):
        state.require_all()
    errors: list[_PolicyError] = []
    for outcome in invocations:
        if isinstance(outcome, Misconfigured):
            errors.append(_PolicyError(outcome.policy, outcome.binding, outcome.message))
            continue
        errors += await _invoke(bound, authorizer, request, outcome, state, reinvocation)
    state.output = copy_object(request.obj) if request.obj is not None else None
    fatal = [error for error in errors if error.policy.fails]
    if fatal:
        raise _forbidden_error(request, fatal)


async def _invoke(
    bound: BoundPolicies,
    authorizer: Authorizer | None,
    request: AdmissionRequest,
    invocation: Invocation,
    state: _ReinvocationState,
    reinvocation: Reinvocation,
) -> list[_PolicyError]:
    policy = invocation.policy
    if reinvocation.second and _key(invocation) not in state.again:
        return []
    inputs = await bound.inputs(request, invocation)
    if policy.conditions.any:
        matched = await evaluation.evaluate(
            functools.partial(_evaluate_match_conditions, policy, inputs), REQUEST_BUDGET, request, authorizer
        )
        if matched.error:
            return [_PolicyError(policy, invocation.binding, matched.error, "Invalid")]
        if not matched.matches:
            return []
    before = copy_object(request.obj) if request.obj is not None else None
    errors = []
    for mutation in policy.mutations:
        try:
            value = await evaluation.evaluate(
                functools.partial(_value, policy, mutation, inputs), REQUEST_BUDGET, request, authorizer
            )
            await _apply(bound, request, inputs, invocation.resource, mutation, value)
        except (CelError, PatchError) as error:
            errors.append(_PolicyError(policy, invocation.binding, str(error), "Invalid"))
        inputs = await bound.inputs(request, invocation)  # the next mutation sees the result of this one
    if not json_equal(request.obj, before):
        request.changed = True
        state.require_all()
        reinvocation.wanted = True
    if policy.reinvoke:
        state.invoked.add(_key(invocation))
    return errors


def _evaluate_match_conditions(policy: Policy, inputs: Inputs, current: Evaluation) -> Match:
    variables = policy.scope(current, inputs.variables(current.known))
    return policy.conditions.match(current.for_match_conditions(), variables)


def _value(policy: Policy, mutation: Mutation, inputs: Inputs, current: Evaluation) -> Any:
    return mutation.expression.value(current, policy.scope(current, inputs.variables(current.known)))


async def _apply(
    bound: BoundPolicies,
    request: AdmissionRequest,
    inputs: Inputs,
    resource: Resource,
    mutation: Mutation,
    value: Any,
) -> None:
    seen = inputs.request.obj
    if seen is None or request.obj is None:
        return
    changed = patches.patched(resource, seen, mutation.patch_type, value, has_schema=not request.subresource)
    if json_equal(changed, seen):
        return
    if inputs.request is not request:
        changed = await bound.kinds.to_version(changed, request.resource)
    request.obj.clear()
    request.obj.update(changed)


def _key(invocation: Invocation) -> _Key:
    metadata = (invocation.params or {}).get("metadata") or {}
    return invocation.policy.name, invocation.binding.name, metadata.get("namespace", ""), metadata.get("name", "")


def _forbidden_error(request: AdmissionRequest, errors: Sequence[_PolicyError]) -> Forbidden:
    plain = refuse(request, "admission request denied by policy")
    causes = [{"message": str(error)} for error in errors]
    reason = errors[0].reason or plain.status_reason
    # Upstream changes the reason and keeps the code of a Forbidden.
    return Forbidden(str(errors[0]), details={**(plain.details or {}), "causes": causes}, reason=reason)
