"""The problems of clusters that cannot serve a DNS name. Pure."""

from collections.abc import Iterable, Sequence

from cluster.machinery.objects import Object, key_of
from cluster.problems import Problem, Severity
from federation.dns.cluster_problems import NOT_RUNNING, NOT_SERVING, problems_in
from federation.placement.status.conditions import number

DELAY_SECONDS = 900.0
"""Longer than a rollout or a reboot usually takes."""


def of_names(record_sets: Iterable[Object], placements: Iterable[Object], others: Sequence[Problem]) -> list[Problem]:
    """
    Return a problem for each name and cluster with a fault between its address and the Pods.

    A part that does not run in a cluster is only information, unless a workload of its namespace is stopped there or
    has no ready Pod. `others` are the problems found so far, of which an application's outage explains its names.
    """
    lacking = {(key_of(each).namespace, cluster) for each in placements for cluster in _without_pods(each)}
    down = {problem.subject.partition("/")[0] for problem in others if problem.reason == "ApplicationDown"}
    problems = {}
    for record_set in record_sets:
        namespace = key_of(record_set).namespace
        for found in (each for each in problems_in(record_set) if each.reason in (NOT_SERVING, NOT_RUNNING)):
            is_intended = found.reason == NOT_RUNNING and (namespace, found.cluster) not in lacking
            problems[found.name, found.cluster] = Problem(
                "NameNotServed",
                f"Member cluster {found}.",
                subject=found.name,
                severity=Severity.INFO if is_intended else Severity.WARNING,
                delay=DELAY_SECONDS,
                occurrence=found.cluster,
                is_explained=is_intended or namespace in down,
            )
    return list(problems.values())


def _without_pods(placement: Object) -> set[str]:
    """Return the clusters in which a workload is placed, but is stopped or has only Pods that are not ready."""
    placed = {entry["name"] for entry in placement["spec"].get("clusters") or ()}
    statuses = {entry["name"]: entry.get("status") for entry in (placement.get("status") or {}).get("clusters") or ()}
    unready = (
        name for name, each in statuses.items() if number(each, "replicas") and not number(each, "readyReplicas")
    )
    return placed & {*(placement["spec"].get("stoppedIn") or ()), *unready}
