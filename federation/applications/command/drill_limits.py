"""What the plan of `federate protect` says about the isolation of its drills. Pure."""

from collections.abc import Iterable, Iterator

from cluster.data.backups.isolation.objects import WORKLOADS, describe_shared, is_left_out, omissions, shared_with_node
from cluster.data.kinds import kind_of, title_of
from cluster.machinery.objects import Object, name_of
from federation.membership.abilities import is_upstream_member


def isolation_limits(workloads: Iterable[Object], standbys: Iterable[Object]) -> Iterator[str]:
    """Yield a sentence for each workload that a drill cannot isolate, and each standby that may be unable to."""
    drilled = {title_of(workload): workload for workload in workloads if kind_of(workload) in WORKLOADS}
    for workload in drilled.values():
        if is_left_out(workload) or not shared_with_node(workload):
            yield from (f"A drill leaves out {part}." for part in omissions(workload))
        else:
            yield f"A drill will fail, because it cannot isolate {describe_shared(workload)}. Add --no-drill."
    for name in map(name_of, filter(is_upstream_member, standbys)):
        yield f"A drill starts only if cluster {name} enforces NetworkPolicies. If it does not, add --no-drill."
