"""
Plans a Job that has finished. It goes where workloads may look for it, and does not run there. Pure.

Such a copy has a parallelism of zero, so it starts no Pod.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from msgspec import structs

from cluster.data.applications.finished_jobs import is_finished_job
from cluster.machinery.objects import Object
from federation.placement.plans import Assignment, Eviction, Plan
from federation.placement.select import LOST

_WHY = "it has finished, and does not run again"


def shows_result(template: Object, part: Assignment) -> bool:
    """Return whether the cluster gets the Job's final status instead of running it."""
    return part.replicas == 0 and is_finished_job(template)


def parts_that_ran(held: Sequence[Assignment]) -> tuple[Assignment, ...]:
    return tuple(part for part in held if part.replicas != 0)


def with_data(template: Object, held: Sequence[Assignment], cluster: str) -> Plan:
    """Plan a Job of an application whose data is in the cluster."""
    evictions = tuple(Eviction(part.cluster, part.replicas, LOST) for part in held if part.cluster != cluster)
    return Plan((_result_in(cluster, template, held),), evictions)


def with_readers(template: Object, held: Sequence[Assignment], result: Plan, readers: Collection[str]) -> Plan:
    """Add the clusters with a workload that reads Jobs. If no part that ran is left, no other cluster repeats it."""
    parts = {name: _result_in(name, template, held) for name in readers}
    for part in result.assignments:
        parts[part.cluster] = part if parts_that_ran(held) else structs.replace(part, replicas=0, why=_WHY)
    return replace(
        result,
        assignments=tuple(parts[name] for name in sorted(parts)),
        evictions=tuple(gone for gone in result.evictions if gone.cluster not in parts),
        passed_over={name: why for name, why in result.passed_over.items() if name not in parts},
    )


def _result_in(cluster: str, template: Object, held: Sequence[Assignment]) -> Assignment:
    """The completions of an existing copy are immutable."""
    own = (part.completions for part in held if part.cluster == cluster)
    return Assignment(cluster, 0, next(own, template["spec"].get("completions")), why=_WHY)
