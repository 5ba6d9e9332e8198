"""
Rewrites Prometheus queries for each member and merges the results. Pure.

The `cluster` label of a series is the member's name in the federation, regardless of its own Prometheus configuration.
Aggregations run in each member separately, so a global sum requires adding the returned series.
"""

import re
from collections.abc import Mapping
from typing import Any

from cluster.api.structural_schema.patterns import BadPatternError, searcher
from cluster.machinery.status_errors import BadRequest

LABEL = "cluster"
RESULT_KEYS = {"query": "result", "query_range": "result", "series": "", "alerts": "alerts", "rules": "groups"}
"""The key of the result list in `data`, for each `/api/v1/NAME`."""
_MATCHER = re.compile(r"""\bcluster\s*(=~|!~|!=|=)\s*("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`)""")
_NAMELESS = re.compile(r"((?:^|[^\w:\s]|\b(?:and|or|unless|bool)\b)\s*)\{(?=[^{}]*\bcluster\s*[=!])")
"""The start of a selector without a metric name. Prometheus rejects a match-all selector unless it matches a name."""
MATCHER_LIMIT = 100
"""The maximum number of `cluster` matchers in a query. Each is evaluated for every member."""
QUERY_LIMIT = 128 << 10
_ALL, _NONE = 'cluster=~".*"', 'cluster=~"",cluster!=""'


def query_for_member(query: str, member: str) -> str:
    """Evaluate the query's `cluster` matchers for this member, so that they select all of its series or none."""

    def decided(matcher: re.Match[str]) -> str:
        sign, text = matcher.groups()
        value = text[1:-1] if text[0] == "`" else re.sub(r"\\(.)", r"\1", text[1:-1])
        is_same = value == member if len(sign) == 1 or sign == "!=" else _fits(value, member)
        return _NONE if is_same == sign.startswith("!") else _ALL

    if len(query) > QUERY_LIMIT:
        raise BadRequest(f"the query is too long: limit is {QUERY_LIMIT} bytes")
    if len(_MATCHER.findall(query)) > MATCHER_LIMIT:
        raise BadRequest(f"the query has too many matchers for `cluster`: limit is {MATCHER_LIMIT}")
    return _MATCHER.sub(decided, _NAMELESS.sub(r'\1{__name__=~".+",', query))


def _fits(pattern: str, name: str) -> bool:
    """Match the entire name with RE2, as Prometheus does. Raises BadRequest."""
    try:
        return searcher(f"^(?:{pattern})$")(name)
    except BadPatternError as error:
        raise BadRequest(f"the pattern {pattern!r} for `cluster` is not a valid regular expression: {error}") from error


def merged(page: str, responses: Mapping[str, Any]) -> Any:
    """
    Merge the members' results into one `data` value.

    Args:
        page: The path after /api/v1/.
        answers: `data` by member; at least one.
    """
    first = next(iter(responses.values()))
    if page == f"label/{LABEL}/values":
        return sorted(name for name, data in responses.items() if data)
    if page == "labels":
        return sorted({LABEL, *(item for data in responses.values() for item in data)})
    if page.startswith("label/"):
        return sorted({item for data in responses.values() for item in data})
    if page == "metadata":
        return {name: reported for data in responses.values() for name, reported in data.items()}
    if page not in RESULT_KEYS or (isinstance(first, dict) and first.get("resultType") in ("scalar", "string")):
        return first
    location = RESULT_KEYS[page]
    series = [
        _marked(sample, name) for name, data in responses.items() for sample in (data[location] if location else data)
    ]
    return {**first, location: series} if location else series


def _marked(series: dict[str, Any], member: str) -> dict[str, Any]:
    """Add the member's name to a series, a label set, an alert or a rule group."""
    for location in ("metric", "labels"):
        if location in series:
            return {**series, location: {**series[location], LABEL: member}}
    return {**series, "name": f"{member}: {series['name']}"} if "rules" in series else {**series, LABEL: member}
