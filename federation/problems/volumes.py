"""The problems of workloads that wait for their data. Pure."""

from collections.abc import Iterable, Iterator

from cluster.machinery.objects import Object
from cluster.problems import Problem, Severity
from federation.placement.volumes.homes import UNREACHABLE

HELD_SECONDS = 300.0
"""A workload that still runs with its data is reported later, because a person may be about to move it."""


def of_volumes(placements: Iterable[Object]) -> Iterator[Problem]:
    for spec in (placement["spec"] for placement in placements):
        if wait := (spec.get("volumes") or {}).get("wait"):
            template = spec["template"]
            subject = f"{template['kind']} {template['namespace']}/{template['name']}"
            is_down = wait["reason"] == UNREACHABLE or not spec.get("clusters")
            yield Problem(
                wait["reason"],
                f"{subject}: {wait['message']}.",
                wait.get("command") or "",
                subject=subject,
                severity=Severity.CRITICAL if is_down else Severity.WARNING,
                delay=0.0 if is_down else HELD_SECONDS,
            )
