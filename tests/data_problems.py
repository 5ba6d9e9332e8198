"""Runs the evaluator's checks of data once, for tests that have no controller manager."""

import datetime as dt
from collections.abc import Iterable, Sequence
from typing import Any

from cluster.clock import utc_now
from cluster.controller_manager.problems.data.checks import CHECKS
from cluster.controller_manager.problems.evaluate import kinds_of
from cluster.controller_manager.problems.observed import Check, Listed, Observed, Selection
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.problems import Problem


def problems_among(
    objects: Iterable[Object], now: dt.datetime | None = None, checks: Sequence[Check] = CHECKS, cluster: str = "c"
) -> list[Problem]:
    """Return the problems of objects that have their `kind`, whatever their grace."""
    objects = list(objects)
    kinds = {kind: kind.resource if isinstance(kind, Selection) else kind for kind in kinds_of(checks)}
    listed = {kind: Listed(obj for obj in objects if obj["kind"] == each.kind) for kind, each in kinds.items()}
    observed = Observed(cluster, now or utc_now(), listed)
    return [problem for check in checks for problem in check.find(observed)]


async def data_problems(client: Any, reason: str = "", cluster: str = "c") -> list[Problem]:
    """Return the problems of a cluster, or those with this reason."""
    objects = []
    for kind in kinds_of(CHECKS):
        resource = kind.resource if isinstance(kind, Selection) else kind
        try:
            objects += [{**obj, "kind": resource.kind} for obj in (await client.list(resource))["items"]]
        except NotFound:
            continue
    return [each for each in problems_among(objects, cluster=cluster) if reason in ("", each.reason)]


async def messages(client: Any, reason: str, cluster: str = "c") -> str:
    return " ".join(problem.message for problem in await data_problems(client, reason, cluster))
