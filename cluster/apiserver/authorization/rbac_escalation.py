"""
Compares RBAC rules to detect privilege escalation. Pure functions.

Source: kubernetes, staging/src/k8s.io/component-helpers/auth/rbac/validation.
"""

import itertools
import json
from collections.abc import Callable, Iterable, Iterator, Sequence

from cluster.apiserver.authorization.rbac import PolicyRule

MISSING_LIMIT = 1000
"""The maximum number of missing permissions that are reported."""

_Axis = list[tuple[str, int]]
"""The distinct values of one field of a rule, each with a bit mask of the held rules that allow it."""


def missing_rules(held: Sequence[PolicyRule], requested: Iterable[PolicyRule]) -> list[PolicyRule]:
    """Return the first parts of `requested` that `held` does not cover, as single verbs, groups and resources."""
    return list(itertools.islice((part for rule in requested for part in _missing(held, rule)), MISSING_LIMIT))


def describe(rules: Iterable[PolicyRule]) -> str:
    """Format missing rules as upstream does: one per line, merging rules that differ only in their verbs."""
    merged: dict[PolicyRule, list[str]] = {}
    for rule in rules:
        without_verbs = PolicyRule((), rule.api_groups, rule.resources, rule.resource_names, rule.non_resource_urls)
        verbs = merged.setdefault(without_verbs, [])
        verbs.extend(verb for verb in rule.verbs if verb not in verbs)
    lines = {
        _compact(PolicyRule(tuple(verbs), r.api_groups, r.resources, r.resource_names, r.non_resource_urls))
        for r, verbs in merged.items()
    }
    return "\n".join(sorted(lines))


def _missing(held: Sequence[PolicyRule], rule: PolicyRule) -> Iterator[PolicyRule]:
    def axis(values: Iterable[str], allows: Callable[[PolicyRule, str], bool]) -> _Axis:
        return [
            (value, sum(1 << at for at, own in enumerate(held) if allows(own, value)))
            for value in dict.fromkeys(values)
        ]

    verbs = axis(rule.verbs, lambda own, verb: verb in own.verbs or "*" in own.verbs)
    urls = axis(
        rule.non_resource_urls, lambda own, url: any(_url_covered(own_url, url) for own_url in own.non_resource_urls)
    )
    for verb, url in _uncovered([verbs, urls]):
        yield PolicyRule((verb,), non_resource_urls=(url,))
    groups = axis(rule.api_groups, lambda own, group: group in own.api_groups or "*" in own.api_groups)
    resources = axis(rule.resources, lambda own, resource: _resource_covered(own.resources, resource))
    # A rule without resourceNames covers all names; a rule with resourceNames covers only those.
    if rule.resource_names:
        names = axis(rule.resource_names, lambda own, name: not own.resource_names or name in own.resource_names)
    else:
        names = axis([""], lambda own, _: not own.resource_names)
    for group, resource, verb, name in _uncovered([groups, resources, verbs, names]):
        yield PolicyRule((verb,), (group,), (resource,), (name,) if rule.resource_names else ())


def _uncovered(axes: Sequence[_Axis]) -> Iterator[tuple[str, ...]]:
    """Yield the combinations of values that no single rule allows, without enumerating the allowed ones."""
    covered: set[tuple[int, int]] = set()

    def search(level: int, rules: int) -> Iterator[tuple[str, ...]]:
        if level == len(axes):
            if not rules:
                yield ()
        elif (level, rules) not in covered:
            any_missing = False
            for value, allowing in axes[level]:
                for rest in search(level + 1, rules & allowing):
                    any_missing = True
                    yield (value, *rest)
            if not any_missing:
                covered.add((level, rules))

    return search(0, -1)


def _resource_covered(patterns: Sequence[str], resource: str) -> bool:
    if "*" in patterns or resource in patterns:
        return True
    _, slash, subresource = resource.partition("/")
    return bool(slash) and f"*/{subresource}" in patterns


def _url_covered(pattern: str, url: str) -> bool:
    return pattern in ("*", url) or (pattern.endswith("*") and url.startswith(pattern[:-1]))


def _compact(rule: PolicyRule) -> str:
    fields = (
        ("APIGroups", rule.api_groups),
        ("Resources", rule.resources),
        ("NonResourceURLs", rule.non_resource_urls),
        ("ResourceNames", rule.resource_names),
        ("Verbs", rule.verbs),
    )
    return "{" + ", ".join(f"{name}:{go_strings(values)}" for name, values in fields if values) + "}"


def go_strings(values: Sequence[str]) -> str:
    """Format strings as Go's %q does: `["a" "b"]`."""
    return "[" + " ".join(json.dumps(value, ensure_ascii=False) for value in values) + "]"
