"""Explains why a cluster is missing from a DNS name, or is published although it cannot serve all requests. Pure."""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from cluster.machinery.objects import Object
from federation.dns.endpoints import LEAVING, READY, SUSPECT, DnsState, MemberFacts, most_complete
from federation.dns.faults import Fault
from federation.dns.host_claims import MAX_NAME, why_invalid
from federation.dns.policies import FAILOVER, WEIGHTED, DnsPolicy

FIELD = "clusterProblems"
"""In the status of a DNSRecordSet."""
NOT_SERVING, NOT_RUNNING = "NotServing", "NotRunning"
"""The reasons for a fault on the way to the Pods. With the second, a part is absent, which may be intended."""
MAX_PROBLEMS, _MAX_MESSAGE = 256, 512


class ClusterProblem(NamedTuple):
    name: str
    cluster: str
    published: bool
    reason: str
    message: str

    def __str__(self) -> str:
        if self.published:
            return f"{self.cluster} stays in {self.name} because no cluster serves it better, but {self.message}"
        return f"{self.cluster} is missing from {self.name}: {self.message}"


def problems_in(record_set: Object | None) -> list[ClusterProblem]:
    entries = ((record_set or {}).get("status") or {}).get(FIELD) or ()
    return [ClusterProblem(*(entry[field] for field in ClusterProblem._fields)) for entry in entries]


def cluster_problems(
    name: str,
    members: Sequence[MemberFacts],
    reachable: Sequence[MemberFacts],
    decided: DnsState,
    policy: DnsPolicy,
    earlier: Collection[ClusterProblem] = (),
) -> Iterator[ClusterProblem]:
    """
    Yield a problem for each member that is not both published and free of faults.

    Args:
        reachable: the same members, without the addresses that fail their probes.
        earlier: the stored problems. They stand for a member that has not been read since a restart.
    """
    if invalid := why_invalid(name):
        for member in members:
            yield ClusterProblem(name[:MAX_NAME], member.cluster, False, NOT_SERVING, f"the name is invalid: {invalid}")
        return
    published = decided.clusters
    best = {member.cluster for member in most_complete([each for each in reachable if each.serves], published)}
    for member, probed in zip(members, reachable, strict=True):
        is_published = member.cluster in published
        if member.phase == LEAVING:
            continue
        if member.phase not in (READY, SUSPECT):
            why = "ClusterNotReady", "the cluster is not ready, or a ClusterRemedy stops its traffic"
        elif member.faults is None or member.ready is None:
            kept = [each for each in earlier if each[:3] == (name, member.cluster, is_published)]
            yield from kept
            if kept or is_published:
                continue
            why = "Unknown", "the federation has not yet read its state or resolved its address"
        elif member.is_exposed and not probed.is_exposed:
            why = "ProbeFailed", "its addresses fail the health check"
        elif not is_published and member.cluster in best:
            why = _by_choice(member, policy)
        elif faults := sorted(_noticeable(member.faults, members), key=lambda fault: fault.is_absent):
            message = "; ".join(dict.fromkeys(fault.message for fault in faults))
            why = NOT_RUNNING if faults[0].is_absent else NOT_SERVING, message[:_MAX_MESSAGE]
        elif not member.serves:
            why = NOT_SERVING, "it has no ready endpoints" if member.is_exposed else "it has no address"
        else:
            continue
        yield ClusterProblem(name, member.cluster, is_published, *why)


def _noticeable(faults: Sequence[Fault], members: Sequence[MemberFacts]) -> list[Fault]:
    """Leave out each relative fault that all members with an address have."""
    known = [{fault.part for fault in each.faults} for each in members if each.is_exposed and each.faults is not None]
    return [fault for fault in faults if not (fault.is_relative and all(fault.part in parts for parts in known))]


def _by_choice(member: MemberFacts, policy: DnsPolicy) -> tuple[str, str]:
    """Return why a member that serves as well as any other is not published."""
    if member.drained:
        return "Drained", "a ClusterRemedy or a rollout has drained it"
    if policy.strategy == FAILOVER:
        return "Standby", "the strategy Failover publishes one cluster at a time"
    if policy.strategy == WEIGHTED and not policy.weights.get(member.cluster, 1):
        return "ZeroWeight", "its weight is 0"
    if member.hostnames and not member.all_addresses:
        return "Unknown", "the hostname of its load balancer is not resolved"
    return "Recovering", "it has recovered, and must first stay healthy for a while"
