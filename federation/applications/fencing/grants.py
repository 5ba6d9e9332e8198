"""What a Cluster's status says about the applications whose data it has. Pure."""

import hashlib
import logging
from collections.abc import Iterable, Sequence

import msgspec
from msgspec.structs import replace

from cluster.data.leases.fences import Fence, enforced_by, is_guarded
from cluster.data.leases.timers import SHORT
from cluster.data.leases.witness import seal_term
from cluster.machinery.objects import Key, Object, is_ready, name_of
from federation.api.stored import Stored
from federation.membership.versions import why_outdated

log = logging.getLogger(__name__)

MAX_MESSAGE = 1024
MAX_REPORTS = 10_000
CONFIRMATION = "confirmation"
"""The field of a Cluster's status that changes before each confirmation of a short lease."""
SERIAL_DIGITS = 6
"""The end of a term's name. The federation revokes each earlier term whose name differs only in these digits."""


class Grant(Stored, frozen=True):
    """An entry of `status.applications`, which the federation writes."""

    namespace: str
    name: str
    term: str = ""
    """Empty without fencing."""
    withdrawn: str = ""
    """Identifies the withdrawal, during which the member's lease is not confirmed."""
    only_nodes: bool = False
    """The withdrawal is for a node that may be dead. The member's stand-in must not renew the lease instead."""
    probed: bool = False
    """The application has answered a probe lately, or just before its outage, so that its silence means something."""
    answered: str = ""
    """A time shortly before that answer, from which the next leader counts."""
    retiring: tuple[str, ...] = ()
    """Earlier terms, in which a node that was removed or cut off may still have a lease."""
    region: str = ""
    """The region that the bucket's server has asked for."""
    seal: str = ""
    """Identifies the seal in the bucket, which lets a node regain its lease."""
    released: str = ""
    """The last term of an application that is no longer protected. The grant stays until that fence is gone."""

    @property
    def key(self) -> Key:
        return Key(self.namespace, self.name)


class FenceReport(Stored, frozen=True):
    """An entry of `status.fences`, which the member's sync writes."""

    term: str
    problem: str = ""
    warning: str = ""
    outdated: bool = False
    """A node that could read the term's URLs has been removed."""
    short: bool = False
    """The nodes enforce a short lease, and the member's sync records each confirmation in the Cluster's status."""
    guarded: bool = False
    """The lease guard runs on each node that is ready, and ran on each other one that has one of the Pods."""
    pending: bool = False
    """The only problem is that nodes which are ready have not reported the term yet."""


def grants_of(cluster: Object | None) -> dict[Key, Grant]:
    grants = msgspec.convert(((cluster or {}).get("status") or {}).get("applications") or [], list[Grant])
    return {grant.key: grant for grant in grants}


def from_stored(grant: Grant) -> Grant:
    """Remove the seal from the terms to revoke. A federation of 0.6.0 lists it there."""
    return replace(grant, retiring=tuple(term for term in grant.retiring if term != seal_term(grant.term)))


def reports_of(cluster: Object | None) -> dict[str, FenceReport]:
    """Return the reports by term. A member's agent can write invalid ones, which count as missing."""
    try:
        reports = msgspec.convert(((cluster or {}).get("status") or {}).get("fences") or [], list[FenceReport])
    except msgspec.ValidationError as error:
        log.warning("ignoring the fences in the status of a Cluster: %s", error)
        return {}
    return {report.term: report for report in reports[:MAX_REPORTS]}


class ClusterVersion:
    """One version of a Cluster, which all applications in it read."""

    def __init__(self, cluster: Object, before: "ClusterVersion | None", now: float) -> None:
        self.cluster, status = cluster, cluster.get("status") or {}
        earlier = (before.cluster.get("status") or {}) if before else {}
        self.phase = str(status.get("phase") or "")
        self.why_outdated = why_outdated(cluster)
        self.has_ready_nodes = (status.get("nodes") or {}).get("ready") != 0
        self.grants: dict[Key, Grant] = grants_of(cluster)
        self.reports: dict[str, FenceReport] = reports_of(cluster)
        is_same = bool(status.get(CONFIRMATION)) and status[CONFIRMATION] == earlier.get(CONFIRMATION)
        self.confirmed: float = before.confirmed if before and is_same else now
        """Each confirmation of a short lease that rests on this version or an earlier one had begun by then."""


def term_prefix(schedule: Object) -> str:
    """Return how its terms begin. That depends on the repository, or renewals in an earlier one would go unnoticed."""
    digest = hashlib.sha256(schedule["spec"]["repository"]["url"].encode()).hexdigest()
    return f"{name_of(schedule)[:63]}-{digest[:6]}-"


def series_of(term: str) -> str:
    """Return what the term shares with those that replace it in the same cluster."""
    return term[:-SERIAL_DIGITS]


def with_nodes(fence: Fence, nodes: Sequence[Object]) -> Fence:
    """Record which nodes the cluster has had during the term."""
    return replace(fence, nodes=tuple(sorted({*fence.nodes, *map(_short_uid, nodes)})))


def _short_uid(node: Object) -> str:
    return hashlib.sha256(node["metadata"].get("uid", "").encode()).hexdigest()[:8]


def report_on(fence: Fence, nodes: Sequence[Object], pods: Iterable[Object]) -> FenceReport:
    """Report whether every node that has one of the Pods, or could get one, enforces the fence."""
    hosts, problems, late, errors = fence.hosts(pods), [], [], []
    for node in sorted(nodes, key=name_of):
        name, terms = name_of(node), enforced_by(node)
        if not is_ready(node):
            if name in hosts and series_of(fence.term) not in map(series_of, terms):
                problems.append(f"node {name} has one of the Pods, and has not been ready since the fence was set")
            elif name in hosts and not is_guarded(node):
                problems.append(f"node {name} has one of the Pods and is not ready, and its lease guard did not run")
        elif fence.term not in terms:
            late.append(f"node {name} has not reported the fence yet")
        elif terms[fence.term]:
            errors.append(f"node {name} cannot renew its lease: {terms[fence.term]}"[:MAX_MESSAGE])
    is_outdated = not {*map(_short_uid, nodes)}.issuperset(fence.nodes)
    relevant = [node for node in nodes if is_ready(node) or name_of(node) in hosts]
    problem, warning, is_pending = next(iter(problems + late), ""), next(iter(errors), ""), bool(late) and not problems
    is_short = fence.timers is SHORT and not problem
    return FenceReport(fence.term, problem, warning, is_outdated, is_short, all(map(is_guarded, relevant)), is_pending)
