"""
CEL expressions over a token's claims and the mapped user.

Source: k8s.io/apiserver, pkg/authentication/cel.
"""

from typing import Any

from cluster.api.cel.environment import Environment, dynamic
from cluster.api.cel.values import CelError

_ENVIRONMENTS: dict[str, Environment] = {name: dynamic(name) for name in ("claims", "user")}


def check(expression: str, variable: str) -> None:
    """Raise ValueError if the expression does not compile with `variable` (`claims` or `user`)."""
    try:
        _ENVIRONMENTS[variable].compile(expression)
    except CelError as error:
        raise ValueError(str(error)) from None


def value(expression: str, variables: dict[str, Any]) -> Any:
    """Evaluate the expression with one variable. Raises ValueError on failure."""
    (variable,) = variables
    try:
        return _ENVIRONMENTS[variable].compile(expression).evaluate(variables)[0]
    except CelError as error:
        raise ValueError(str(error)) from None
