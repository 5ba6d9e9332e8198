"""
matchConditions: CEL expressions that decide whether a webhook or admission policy applies to a request.

One `MatchConditions` is created per generation of a configuration and evaluated for each request that its rules match.
Source: k8s.io/apiserver, pkg/admission/plugin/webhook/matchconditions/matcher.go.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from cluster.api.cel.costs import MATCH_CONDITIONS_BUDGET
from cluster.api.cel.values import CelError, CompileError
from cluster.api.resources import Resource
from cluster.apiserver.matching import evaluation
from cluster.apiserver.matching.evaluation import Evaluation, Inputs
from cluster.apiserver.matching.request_variables import request_value
from cluster.apiserver.requests import AdmissionRequest, Authorizer
from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class Match:
    """The result of the match conditions for one request."""

    matches: bool
    error: str = ""
    """The message with which to reject the request, if an expression failed under failure policy Fail."""


class MatchConditions:
    """
    The match conditions of one webhook or policy, all of which must be true.

    If any condition is false, the webhook or policy is skipped. Otherwise, a condition that cannot be evaluated is an
    error under failure policy Fail and causes a skip under Ignore.
    """

    def __init__(self, conditions: Sequence[Object], failure_policy: str, *, params: bool = False) -> None:
        """
        Store a configuration's `matchConditions`, which are entries with `name` and `expression`.

        They are compiled on first use. `params` specifies whether expressions can use `params`.
        """
        self._conditions = tuple(str(entry.get("expression")) for entry in conditions)
        self._fails = failure_policy != "Ignore"
        self._params = params

    @property
    def any(self) -> bool:
        return bool(self._conditions)

    async def evaluate(
        self,
        request: AdmissionRequest,
        authorizer: Authorizer | None,
        *,
        matched_as: Resource | None = None,
        obj: Object | None = None,
        old: Object | None = None,
    ) -> Match:
        """
        Evaluate the conditions for one request.

        Args:
            request: The admission request, whose object may still be mutated later.
            authorizer: Backs `authorizer.…` in expressions; None allows everything.
            seen_as: The resource that matched a rule, if its version differs from the requested one.
            obj: The object in that version; defaults to `request.obj`.
            old: The same for `oldObject`.
        """
        if not self._conditions:
            return Match(True)
        inputs = Inputs(request, request_value(request, matched_as))
        seen = {**({} if obj is None else {"object": obj}), **({} if old is None else {"oldObject": old})}

        def work(evaluation: Evaluation) -> Match:
            return self.match(evaluation, {**inputs.variables(evaluation.known), **seen})

        return await evaluation.evaluate(work, MATCH_CONDITIONS_BUDGET, request, authorizer)

    def match(self, evaluation: Evaluation, variables: dict[str, Any]) -> Match:
        """Evaluate the conditions within a running evaluation."""
        from cluster.api.cel.admission import environment

        errors: list[str] = []
        for expression in self._conditions:
            try:
                if evaluation.value(environment(params=self._params).compile(expression), variables) is False:
                    return Match(False)
            except (CelError, CompileError) as error:
                errors.append(str(error))
        if not errors:
            return Match(True)
        if not self._fails:
            return Match(False)
        distinct = list(dict.fromkeys(errors))
        return Match(False, error=distinct[0] if len(distinct) == 1 else f"[{', '.join(distinct)}]")
