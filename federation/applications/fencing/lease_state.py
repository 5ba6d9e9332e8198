"""What the federation knows about the lease of one application in one cluster, and what it grants. No requests."""

import math
import secrets
from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.clock import monotonic, utc_now
from cluster.data.leases.timers import SHORT, SHORT_MARK, STANDARD, Timers, timers_of
from cluster.machinery.objects import Key, Object
from federation.api.records.state import DataState
from federation.applications.decisions.gate import Replacement
from federation.applications.fencing.caches import Caches
from federation.applications.fencing.grants import (
    SERIAL_DIGITS,
    ClusterVersion,
    FenceReport,
    Grant,
    from_stored,
    series_of,
    term_prefix,
)
from federation.applications.fencing.silent_nodes import SilentNodes
from federation.applications.fencing.withdrawal import Sighting, Withdrawal
from federation.membership.health import READY, UNREACHABLE
from federation.membership.isolation.holds import outage_start
from federation.membership.remedies import why_data_stays

HANDOVER_SECONDS = 60.0
"""How long the nodes may take to report the next term before the status says that they have not."""
_UNKNOWN = FenceReport("", "it has not reported the fence yet", pending=True)


def new_term(prefix: str, lease: Timers) -> str:
    return prefix + SHORT_MARK * (lease is SHORT) + secrets.token_hex(6)


@dataclass(slots=True)
class TermChecks:
    """When the objects of one term are due in the bucket. Each term has its own, so a late response delays no other."""

    next_check: float = 0.0
    next_trial: float = 0.0
    next_look: float = 0.0
    last_look: float = 0.0
    lease: Sighting | None = None
    """The lease object of a short term, before a withdrawal."""


class LeaseState:
    def __init__(self, caches: Caches, schedule: Key, cluster: str, data: Callable[[], DataState]) -> None:
        self._caches, self.schedule, self.cluster, self.data = caches, schedule, cluster, data
        self.member = ClusterVersion(caches.cluster(cluster) or {"metadata": {"name": cluster}}, None, monotonic())
        """The Cluster, or its last version."""
        self.grant = replace(from_stored(self.member.grants.get(schedule) or Grant(*schedule)), released="")
        self.withdrawal: Withdrawal | None = None
        self.silent_nodes: SilentNodes | None = None
        """Only while a node of a reachable cluster may be dead."""
        self.checks, self.bucket_error = TermChecks(), ""
        self.short_since = math.inf
        """Since when the nodes have reported the short lease."""
        self._retirements: dict[str, Withdrawal] = {}
        self._was_enforced, self._handover_ends = False, 0.0
        self._is_series_enforced = False
        """Whether all nodes enforced the previous term, and the current one is of the same series."""

    @property
    def has_left(self) -> bool:
        return self._caches.cluster(self.cluster) is None

    @property
    def phase(self) -> str:
        return UNREACHABLE if self.has_left else self.member.phase

    @property
    def report(self) -> FenceReport:
        return self.member.reports.get(self.grant.term, _UNKNOWN)

    @property
    def is_short(self) -> bool:
        return self.report.short and timers_of(self.grant.term) is SHORT

    @property
    def is_revoked(self) -> bool:
        return self.withdrawal is not None and self.withdrawal.is_revoked

    @property
    def is_handing_over(self) -> bool:
        """
        Whether the nodes need not have reported a new term.

        A site that is lost in that time never reports it. Its nodes enforce one of two terms, and a failover ends both.
        """
        if self.withdrawal is None:
            return monotonic() < self._handover_ends
        is_lost = self.phase == UNREACHABLE and self.withdrawal.began < self._handover_ends
        return is_lost and self._is_series_enforced and self.report.pending

    @property
    def maintenance(self) -> str:
        return why_data_stays(self.member.cluster, utc_now())

    @property
    def outage_times(self) -> list[str]:
        """When the cluster became Unreachable, and when each node that the application needs was found to be dead."""
        nodes = self.data().dead_nodes
        return list(filter(None, (outage_start(self.member.cluster), *(node.since for node in nodes))))

    def may_be_down(self, replacement: Replacement) -> bool:
        """Return whether anything casts doubt on the application."""
        return self.phase != READY or not self.member.has_ready_nodes or replacement is not Replacement.NONE

    def update(self, schedule: Object, lease: Timers | None, replacement: Replacement, region: str) -> None:
        """Grant or withdraw the lease. `lease` is None without fencing."""
        if lease is None or (self.has_left and not self.grant.term):
            self.withdrawal, self.grant = None, Grant(*self.schedule)
        else:
            is_suspected = replacement is Replacement.SUSPECTED and self._can_renew_in_bucket()
            # Without the bucket, a withdrawal would stop the nodes that are alive, and still allow no failover.
            is_ending = replacement.is_decided and (not self.bucket_error or self.is_revoked)
            self._update_withdrawal(is_withdrawn=self.phase == UNREACHABLE or is_ending or is_suspected)
            self._update_term(term_prefix(schedule), lease)
            self.grant = replace(
                self.grant,
                withdrawn=self.withdrawal.id if self.withdrawal else "",
                only_nodes=is_suspected or (self.grant.only_nodes and replacement.is_decided),
                region=region,
            )
        suspects_node = self.grant.term and self.phase != UNREACHABLE and self.may_be_down(replacement)
        self.silent_nodes = (self.silent_nodes or SilentNodes()) if suspects_node else None

    def _can_renew_in_bucket(self) -> bool:
        """Return whether a withdrawal stops no node that is alive."""
        has_problem = self.bucket_error or self.report.warning or self.report.problem
        return self.is_short and self.report.guarded and not (has_problem or self.maintenance)

    def _update_withdrawal(self, *, is_withdrawn: bool) -> None:
        """Forget a withdrawal before the lease is granted again, and restart it if it has assumed too much."""
        self.short_since = min(self.short_since, monotonic()) if self.is_short else math.inf
        is_enforced, wait = not self.report.problem, SHORT.wait if self.is_short else STANDARD.wait
        if not is_withdrawn:
            self.checks.next_check = 0.0 if self.withdrawal else self.checks.next_check
            self.withdrawal = None
        elif self.withdrawal is None or is_enforced > self._was_enforced or wait > self.withdrawal.wait:
            self.withdrawal = Withdrawal(secrets.token_hex(6), monotonic(), wait)
        self._was_enforced = is_enforced

    def _update_term(self, prefix: str, lease: Timers) -> None:
        term = self.grant.term
        is_moved = not term.startswith(prefix)
        if not term or (self.withdrawal is None and (is_moved or timers_of(term) is not lease)):
            retiring, self._is_series_enforced = () if is_moved else (*self.grant.retiring, term), False
            self._begin_term(new_term(prefix, lease), retiring)
        elif self.report.outdated and not (self.withdrawal or self.grant.retiring):
            self.replace_term()

    def replace_term(self) -> None:
        """Begin the next term of the same series."""
        self._is_series_enforced = self.report.guarded and not self.report.problem
        term = series_of(self.grant.term) + secrets.token_hex(SERIAL_DIGITS // 2)
        self._begin_term(term, retiring=(*self.grant.retiring, self.grant.term))

    def _begin_term(self, term: str, retiring: tuple[str, ...]) -> None:
        self.grant = replace(self.grant, term=term, retiring=retiring, seal="")
        self.checks, self.short_since = TermChecks(), math.inf
        if retiring:
            self._handover_ends = monotonic() + HANDOVER_SECONDS

    def retirement(self, term: str) -> Withdrawal:
        """Return the withdrawal of an earlier term."""
        return self._retirements.setdefault(term, Withdrawal(term, monotonic()))

    def forget_term(self, term: str) -> None:
        """Forget an earlier term in which no node has a lease any more."""
        self.grant = replace(self.grant, retiring=tuple(each for each in self.grant.retiring if each != term))
        del self._retirements[term]
