"""Compiles the expressions of an admission policy, which may use the policy's variables."""

import re

from cluster.api.cel import admission
from cluster.api.cel.environment import Environment, Program
from cluster.api.cel.values import CompileError

_WORD = re.compile(r"\w+")


class PolicyCompiler:
    """`params` and `composed` are whether the policy's expressions can use `params` and `variables`."""

    def __init__(self, *, params: bool, composed: bool) -> None:
        self._params, self._composed = params, composed
        self._types: dict[str, str] = {}

    def declare(self, name: str, expression: str) -> None:
        """Make a variable available to later expressions. As upstream, one that does not compile has the type `dyn`."""
        try:
            self._types[name] = admission.declared_type(self.environment(expression).compile(expression).result)
        except CompileError:
            self._types[name] = "dyn"

    def environment(self, expression: str, *, authorizer: bool = True) -> Environment:
        return admission.environment(
            params=self._params, authorizer=authorizer, variables=self._used_by(expression), composed=self._composed
        )

    def mutation(self, expression: str, patch_type: str) -> Program:
        """Raises CompileError."""
        wanted = "Object" if patch_type == "ApplyConfiguration" else "list(JSONPatch)"
        return admission.compile_mutation(
            expression, wanted, params=self._params, variables=self._used_by(expression), composed=self._composed
        )

    def _used_by(self, expression: str) -> admission.Variables:
        """Return the variables that an expression names. Declaring all of them each time would cost quadratic time."""
        return tuple(
            (name, self._types[name]) for name in sorted(set(_WORD.findall(expression))) if name in self._types
        )
