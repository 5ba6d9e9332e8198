"""Warnings for deprecated node labels."""

from collections.abc import Iterable

from cluster.machinery import names
from cluster.machinery.objects import Object

_RENAMED = {
    "beta.kubernetes.io/arch": 'deprecated since v1.14; use "kubernetes.io/arch" instead',
    "beta.kubernetes.io/os": 'deprecated since v1.14; use "kubernetes.io/os" instead',
    "failure-domain.beta.kubernetes.io/region": 'deprecated since v1.17; use "topology.kubernetes.io/region" instead',
    "failure-domain.beta.kubernetes.io/zone": 'deprecated since v1.17; use "topology.kubernetes.io/zone" instead',
    "beta.kubernetes.io/instance-type": 'deprecated since v1.17; use "node.kubernetes.io/instance-type" instead',
    "app.kubernetes.io/created-by": "deprecated since v1.9",
    "scheduler.alpha.kubernetes.io/preferAvoidPods": "deprecated since v1.22; use Taints and Tolerations instead",
    "node-role.kubernetes.io/master": 'use "node-role.kubernetes.io/control-plane" instead',
}


def renamed(key: str) -> str:
    """Return the deprecation message for a label, or an empty string."""
    return _RENAMED.get(key, "")


def of_terms(path: str, terms: Iterable[Object], *, preferred: bool = False, single: bool = False) -> list[str]:
    """
    Return the warnings for node selector terms.

    `preferred` terms accept invalid label values, so those get a warning too. With `single`, the term is the field
    itself rather than a list item.
    """
    warnings = []
    for index, term in enumerate(terms):
        location = path if single else f"{path}[{index}]"
        term_path = f"{location}.preference" if preferred else location
        for number, requirement in enumerate(
            (term.get("preference") or {} if preferred else term).get("matchExpressions") or ()
        ):
            at, key = f"{term_path}.matchExpressions[{number}]", requirement.get("key") or ""
            if text := renamed(key):
                warnings.append(f"{at}.key: {key} is {text}")
            if preferred:
                warnings += [
                    f"{at}.values[{position}]: {value} is invalid, {error}"
                    for position, value in enumerate(requirement.get("values") or ())
                    for error in names.label_value(value)
                ]
    return warnings
