"""Evaluate identity-based IAM policies. Operators and elements that Hanse's policies do not use are errors."""

from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase
from typing import Any


def is_allowed(policies: Iterable[Mapping[str, Any]], action: str, resource: str, context: Mapping[str, str]) -> bool:
    """Return whether a statement allows the action on the resource, and none denies it."""
    effects = {
        statement["Effect"]
        for policy in policies
        for statement in policy["Statement"]
        if _applies(statement, action, resource, context)
    }
    return effects == {"Allow"}


def _applies(statement: Mapping[str, Any], action: str, resource: str, context: Mapping[str, str]) -> bool:
    return (
        any(fnmatchcase(action.lower(), pattern.lower()) for pattern in _listed(statement["Action"]))
        and any(fnmatchcase(resource, pattern) for pattern in _listed(statement["Resource"]))
        and all(
            _holds(operator, context.get(key), _listed(values))
            for operator, keys in statement.get("Condition", {}).items()
            for key, values in keys.items()
        )
    )


def _holds(operator: str, value: str | None, allowed: list[str]) -> bool:
    if operator == "Null":
        return str(value is None).lower() in allowed
    if operator == "StringEquals":
        return value in allowed
    if operator == "StringLike":
        return value is not None and any(fnmatchcase(value, pattern) for pattern in allowed)
    raise NotImplementedError(operator)


def _listed(value: str | list[str]) -> list[str]:
    return [value] if isinstance(value, str) else value
