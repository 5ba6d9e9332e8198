"""
Translates an autoscaler's metric name to a PromQL query. Pure functions.

A name matches the series with that name or, for counters, the rate of `NAME_total` or `NAME_seconds_total`. These are
prometheus-adapter's default rules.
"""

import json
import re
from collections.abc import Sequence

from cluster.machinery.labels import Requirement, Selector
from cluster.machinery.status_errors import BadRequest

_NAME = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")
_LABEL = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_RATE = "2m"
"""The rate window covers four scrapes, so that one can be missed."""


def is_metric(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def object_query(metric: str, label: str, namespace: str, name: str, selector: Selector) -> str:
    """
    Return a query with one value per object.

    Args:
        label: The label that identifies the objects, such as `pod`.
        name: The object's name, or `*` for all objects.
    """
    wanted = [f"namespace={_quote_promql(namespace)}", *matchers(selector)]
    if label != "namespace":
        wanted.append(f'{label}!=""' if name == "*" else f"{label}={_quote_promql(name)}")
    queries = _candidate_queries(metric, wanted)
    return " or ".join(f"sum by ({label}) ({query})" for query in queries)


def external_query(metric: str, namespace: str, selector: Selector) -> str:
    """Return a query for all series of the metric that are in this namespace or have no namespace."""
    wanted = [f"namespace=~{_quote_promql(re.escape(namespace) + '|')}", *matchers(selector)]
    return " or ".join(_candidate_queries(metric, wanted))


def _candidate_queries(metric: str, wanted: Sequence[str]) -> list[str]:
    def series(name: str) -> str:
        return "{" + ",".join([f'__name__="{name}"', *wanted]) + "}"

    def rate(name: str) -> str:
        return f"rate({series(name)}[{_RATE}])"

    if metric.endswith("_total"):
        return [rate(metric)]
    return [series(metric), rate(f"{metric}_total"), rate(f"{metric}_seconds_total")]


def matchers(selector: Selector) -> list[str]:
    """Convert a selector to PromQL label matchers. Raises BadRequest if PromQL cannot express it."""
    return [f"{_label(requirement)}{_matcher(requirement)}" for requirement in selector.requirements]


def _label(requirement: Requirement) -> str:
    if not _LABEL.fullmatch(requirement.key):
        raise BadRequest(f"{requirement.key!r} is not a valid Prometheus label name")
    return requirement.key


def _matcher(requirement: Requirement) -> str:
    match requirement.operator:
        case "exists":
            return '!=""'
        case "!":
            return '=""'
        case "in" | "notin":
            values = "|".join(re.escape(value) for value in sorted(requirement.values))
            return f"{'=~' if requirement.operator == 'in' else '!~'}{_quote_promql(values)}"
        case _:
            raise BadRequest(f"Prometheus does not support the selector operator {requirement.operator}")


def _quote_promql(text: str) -> str:
    """Quote a PromQL string, which uses Go's escapes."""
    return json.dumps(text, ensure_ascii=False)
