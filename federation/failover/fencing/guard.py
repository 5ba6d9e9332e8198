"""Gathers the evidence about one application in the cluster that has its data, and decides on its grant."""

import asyncio
import contextlib
import datetime as dt
import logging
import math
import secrets
from collections.abc import Callable
from dataclasses import replace as replace_fields

from msgspec.structs import replace

from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.fencing.bucket import BucketError
from cluster.fencing.timers import SHORT, SHORT_MARK, STANDARD, Timers, timers_of
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from federation.failover.choice.evidence import Evidence
from federation.failover.choice.gate import Replacement
from federation.failover.fencing.answers import Answers
from federation.failover.fencing.caches import Caches, state_of
from federation.failover.fencing.grants import (
    SERIAL_DIGITS,
    ClusterVersion,
    FenceReport,
    Grant,
    as_stored,
    from_stored,
    term_prefix,
)
from federation.failover.fencing.silent_nodes import SilentNodes
from federation.failover.fencing.term_bucket import TermBucket
from federation.failover.fencing.withdrawal import Sighting, Withdrawal, must_revoke
from federation.membership.health import READY, UNREACHABLE
from federation.membership.remedies import why_data_stays

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
CHECK_SECONDS = 10.0
"""Seconds between reads of the seal, which also show that the bucket answers."""
TRIAL_SECONDS, RETRIAL_SECONDS = 300.0, 15.0
"""Seconds between tests of the bucket that write, and between repetitions of what has not succeeded yet."""
LATE_SECONDS = 2.5
"""The age of a short lease's last confirmation at which the guard reads the lease object, to count from there."""
_UNKNOWN = FenceReport("", "it has not reported the fence yet, which an agent of Hanse 0.2.0 never does")
_DEPENDS = "an outage of the federation or of the API would stop the application"
HANDOVER_SECONDS = 60.0
"""How long the nodes may take to report the next term before the status says that they have not."""
ALIVE_SECONDS = 30.0
"""While its nodes reach the bucket, a cluster with short timers is tolerated for as long as one with the default."""


class ApplicationGuard:
    """Call `run` in a task, for as long as the data is in this cluster."""

    def __init__(
        self, client: ApiClient, caches: Caches, schedule: Key, cluster: str, replacement: Callable[[], Replacement]
    ) -> None:
        self._caches, self._schedule, self.cluster, self._replacement = caches, schedule, cluster, replacement
        self._answers = Answers(client, caches, schedule, cluster)
        self._member = ClusterVersion(caches.cluster(cluster) or {"metadata": {"name": cluster}}, None, monotonic())
        """The Cluster, or its last version."""
        self._grant = replace(from_stored(self._member.grants.get(schedule) or Grant(*schedule)), released="")
        self._withdrawal: Withdrawal | None = None
        self._was_enforced, self._short_since = False, math.inf
        self._expiry = 0.0, ""
        self._bucket = TermBucket(caches, schedule, self._grant.region)
        self._retirements: dict[str, Withdrawal] = {}
        self._bucket_error, self._has_failed, self._next_check, self._next_trial = "", False, 0.0, 0.0
        self._silent_nodes: SilentNodes | None = None
        """Only while a node of a reachable cluster may be dead."""
        self._handover_ends = 0.0
        self._lease: Sighting | None = None
        """The lease object of a short term, before a withdrawal."""
        self._last_look = self._next_look = 0.0
        self._needs_bucket, self._needs_probes, self._is_urgent = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._next_probe = 0.0

    @property
    def _has_left(self) -> bool:
        return self._caches.cluster(self.cluster) is None

    @property
    def _phase(self) -> str:
        return UNREACHABLE if self._has_left else self._member.phase

    @property
    def _report(self) -> FenceReport:
        return self._member.reports.get(self._grant.term, _UNKNOWN)

    @property
    def _is_short(self) -> bool:
        return self._report.short and timers_of(self._grant.term) is SHORT

    @property
    def _can_renew_in_bucket(self) -> bool:
        """Whether a withdrawal stops no node that is alive."""
        has_problem = self._bucket_error or self._report.warning or self._report.problem
        is_able = self._is_short and self._report.guarded and not has_problem
        return is_able and not why_data_stays(self._member.cluster, utc_now())

    def update_grant(self, schedule: Object, member: ClusterVersion | None, lease: Timers | None) -> Grant:
        """Return what the Cluster's status must say, and wake the loops. `lease` is None without fencing."""
        self._member, replacement = member or self._member, self._replacement()
        if lease is None or (self._has_left and not self._grant.term):
            self._withdrawal, self._grant = None, Grant(*self._schedule)
        else:
            is_suspected = replacement is Replacement.SUSPECTED and self._can_renew_in_bucket
            # Without the bucket, a withdrawal would stop the nodes that are alive, and still allow no failover.
            is_possible = not self._bucket_error or (self._withdrawal is not None and self._withdrawal.is_revoked)
            is_ending = replacement.is_decided and is_possible
            self._decide(schedule, lease, is_doubted=self._phase == UNREACHABLE or is_ending or is_suspected)
            self._grant = replace(
                self._grant, only_nodes=is_suspected or (self._grant.only_nodes and replacement.is_decided)
            )
        if self._is_doubted() or self._is_probe_due():
            self._needs_probes.set()
        suspects_node = self._grant.term and self._phase != UNREACHABLE and self._is_doubted()
        self._silent_nodes = (self._silent_nodes or SilentNodes()) if suspects_node else None
        is_due = self._grant.term and (monotonic() >= self._next_check or self._is_look_due())
        if is_due or self._is_watching:
            self._needs_bucket.set()
        if (withdrawal := self._withdrawal) and not withdrawal.error and self._must_revoke(withdrawal):
            self._is_urgent.set()
        return as_stored(self._grant)

    @property
    def _is_watching(self) -> bool:
        return bool(self._withdrawal or self._silent_nodes or self._grant.retiring)

    def _decide(self, schedule: Object, lease: Timers, *, is_doubted: bool) -> None:
        """Update the withdrawal and the term. A withdrawal is forgotten before the lease is granted again."""
        is_enforced, term, prefix = not self._report.problem, self._grant.term, term_prefix(schedule)
        self._short_since = min(self._short_since, monotonic()) if self._is_short else math.inf
        wait = SHORT.wait if self._is_short else STANDARD.wait
        if not is_doubted:
            self._next_check = 0.0 if self._withdrawal else self._next_check
            self._withdrawal = None
        elif self._withdrawal is None or is_enforced > self._was_enforced or wait > self._withdrawal.wait:
            self._withdrawal = Withdrawal(secrets.token_hex(6), monotonic(), wait)
        self._was_enforced = is_enforced
        is_moved = not term.startswith(prefix)
        if not term or (not is_doubted and (is_moved or timers_of(term) is not lease)):
            retiring = () if is_moved else (*self._grant.retiring, term)
            self._begin_term(prefix + SHORT_MARK * (lease is SHORT) + secrets.token_hex(6), retiring)
        elif self._report.outdated and not (is_doubted or self._grant.retiring):
            self._replace_term()
        withdrawn = self._withdrawal.id if self._withdrawal else ""
        self._grant = replace(self._grant, withdrawn=withdrawn, region=self._bucket.region)

    def _replace_term(self) -> None:
        term = self._grant.term[:-SERIAL_DIGITS] + secrets.token_hex(SERIAL_DIGITS // 2)
        self._begin_term(term, retiring=(*self._grant.retiring, self._grant.term))

    def _begin_term(self, term: str, retiring: tuple[str, ...]) -> None:
        self._grant = replace(self._grant, term=term, retiring=retiring, seal="")
        self._next_check = self._next_trial = self._next_look = 0.0
        self._lease, self._short_since = None, math.inf
        if retiring:
            self._handover_ends = monotonic() + HANDOVER_SECONDS

    def evidence(self) -> Evidence:
        maintenance = "" if self._has_left else why_data_stays(self._member.cluster, utc_now())
        # DNS sends no client to a cluster that has left, and a stolen one could answer forever.
        evidence = Evidence(answers="" if self._has_left else self._why_may_answer(), maintenance=maintenance)
        if not self._grant.term:
            return evidence
        if self._withdrawal is None:
            evidence = replace_fields(
                evidence,
                not_fenced=f"{self.cluster} has the lease",
                cannot_revoke=self._bucket_error,
                cannot_renew=self._why_cannot_renew(),
                warning=self._warning(),
            )
        else:
            pending = [self._withdrawal, *map(self._retirement, self._grant.retiring)]
            pending = [withdrawal for withdrawal in pending if not withdrawal.is_expired]
            if pending:
                not_fenced, cannot_revoke = pending[0].reasons(self.cluster, monotonic())
                fenced_at = "" if cannot_revoke else self._fenced_at(pending)
                evidence = replace_fields(
                    evidence,
                    not_fenced=not_fenced,
                    fenced_at=fenced_at,
                    cannot_revoke=cannot_revoke,
                    is_alive=self._is_alive(self._withdrawal),
                )
            else:
                evidence = replace_fields(evidence, is_cut_off=self._withdrawal.is_unused)
        is_handed_over = self._withdrawal is None and monotonic() < self._handover_ends
        if (problem := self._report.problem or self._why_unguarded()) and not (self._has_left or is_handed_over):
            return replace_fields(evidence, cannot_fence=f"{self.cluster} cannot fence the application: {problem}")
        return evidence

    def _why_may_answer(self) -> str:
        """Without probes that have ever succeeded, only the nodes can show that a silent one still has its Pods."""
        has_probes = self._grant.probed and self._answers.has_probes
        if self._answers.reason or has_probes or not self._grant.term or self._phase == UNREACHABLE:
            return self._answers.reason
        is_revoked = self._withdrawal is not None and self._withdrawal.is_revoked
        is_silent = self._replacement() is Replacement.SUSPECTED or state_of(self._caches, self._schedule).dead_nodes
        if is_revoked or (self._member.has_ready_nodes and not is_silent):
            return ""
        return (self._silent_nodes or SilentNodes()).why_pods_may_run(self.cluster, timers_of(self._grant.term))

    def _why_unguarded(self) -> str:
        """Name a node that has missed its heartbeats, before its cluster has noticed that."""
        dead = () if self._report.guarded else state_of(self._caches, self._schedule).dead_nodes
        return f"node {dead[0].name} is silent, and not every node has run the lease guard" if dead else ""

    def _is_alive(self, withdrawal: Withdrawal) -> bool:
        is_recent = self._phase == UNREACHABLE and monotonic() < withdrawal.began + ALIVE_SECONDS
        return is_recent and withdrawal.is_renewed and withdrawal.wait == SHORT.wait and not self._has_left

    def _why_cannot_renew(self) -> str:
        return f"{_DEPENDS}, because {self._report.warning}" if self._report.warning else ""

    def _warning(self) -> str:
        if self._bucket.has_temporary_keys:
            return f"{_DEPENDS}, because the repository's Secret has an AWS_SESSION_TOKEN, so its keys will expire"
        if self._report.guarded or self._report.problem:
            return ""
        return (
            f"the loss of a node of {self.cluster} would not fail over by itself, because a node does not run the "
            "service lease-guard, or the cluster's agent does not report it; both need Hanse newer than 0.4.0"
        )

    def _retirement(self, term: str) -> Withdrawal:
        return self._retirements.setdefault(term, Withdrawal(term, monotonic()))

    def _fenced_at(self, pending: list[Withdrawal]) -> str:
        """Return when the last one expires. A time is converted once, so that the status is the same in each poll."""
        times = [withdrawal.expires for withdrawal in pending if withdrawal.expires is not None]
        if len(times) < len(pending):
            return ""
        if (expires := max(times)) != self._expiry[0]:
            self._expiry = expires, format_time(utc_now() + dt.timedelta(seconds=expires + 1 - monotonic()))
        return self._expiry[1]

    async def run(self) -> None:
        """Run until cancelled. The loops sleep until `update_grant` finds work for them."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._probe())
            while await self._needs_bucket.wait():
                self._needs_bucket.clear()
                if (withdrawal := self._withdrawal) is not None:
                    await self._watch_and_revoke_lease(withdrawal)
                elif self._grant.term and monotonic() >= self._next_check:
                    await self._check_and_seal_bucket()
                elif self._is_look_due():
                    await self._look_at_lease()
                await self._watch_silent_nodes()
                await self._retire_terms()
                left = withdrawal.expires - monotonic() if withdrawal and withdrawal.expires else 0
                self._is_urgent.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(left + 0.01 if 0 < left < 2 * POLL_SECONDS else self._pause()):
                        await self._is_urgent.wait()
                if left > 0:
                    self._needs_bucket.set()

    def _pause(self) -> float:
        return POLL_SECONDS if self._is_watching else 0

    def _is_doubted(self) -> bool:
        return self._phase != READY or not self._member.has_ready_nodes or self._replacement() is not Replacement.NONE

    def _is_probe_due(self) -> bool:
        """Return whether to probe a healthy cluster, which is done only until the application has answered once."""
        return bool(self._grant.term) and not self._grant.probed and monotonic() >= self._next_probe

    async def _probe(self) -> None:
        while await self._needs_probes.wait():
            self._needs_probes.clear()
            is_doubted = self._is_doubted()
            if self._has_left:
                self._answers.forget()
            elif is_doubted or self._is_probe_due():
                self._next_probe = monotonic() + RETRIAL_SECONDS
                try:
                    if await self._answers.check() and self._grant.term:
                        self._grant = replace(self._grant, probed=True)
                except (ApiError, OSError) as error:
                    log.warning("cannot probe the application of %s: %s", self._schedule, error)
                    self._answers.forget()
            if is_doubted:
                self._needs_probes.set()  # the round after the last doubt forgets the results
                await asyncio.sleep(POLL_SECONDS)
            else:
                self._answers.forget()

    def _is_look_due(self) -> bool:
        now, late = monotonic(), self._member.confirmed + LATE_SECONDS
        return self._is_short and (now >= self._next_look or self._last_look < late <= now)

    async def _look_at_lease(self) -> None:
        """Read the lease object. The nodes' tests of the bucket change it, usually soon after they get the fence."""
        term, self._last_look = self._grant.term, monotonic()
        self._next_look = self._last_look + RETRIAL_SECONDS
        try:
            content = await self._bucket.lease(term)
        except BucketError as error:
            log.debug("cannot read the lease object of %s: %s", self._schedule, error)  # the trials report it
            return
        if self._lease is not None and self._lease[0] == content:
            self._next_look = self._last_look + TRIAL_SECONDS
        elif term == self._grant.term:
            self._lease = content, monotonic()

    async def _watch_silent_nodes(self) -> None:
        """Look for the writes of a silent node. Their absence means nothing unless the bucket accepts writes."""
        if (silent_nodes := self._silent_nodes) is None:
            return
        await self._try_write_for_nodes()
        try:
            requested, content = monotonic(), await self._bucket.lease(self._grant.term)
        except BucketError as error:
            silent_nodes.record_error(str(error))
        else:
            silent_nodes.record_lease(content, requested, monotonic())
        if self._bucket_error:
            silent_nodes.record_error(self._bucket_error)

    async def _try_write_for_nodes(self) -> None:
        """Write to the bucket while a suspected node depends on it, so that an error ends the withdrawal in time."""
        if self._grant.only_nodes and self._withdrawal is not None and not self._withdrawal.is_revoked:
            try:
                await self._bucket.write_trial(self._grant.term)
            except BucketError as error:
                self._has_failed, self._next_trial = True, 0.0
                self._record_bucket_error(str(error))

    async def _check_and_seal_bucket(self) -> None:
        """Record whether the bucket works. One request that fails is repeated before the status names it."""
        term, began = self._grant.term, monotonic()
        try:
            await self._seal_and_try(term, is_trial=began >= self._next_trial)
        except BucketError as error:
            if self._has_failed:
                self._record_bucket_error(str(error))
            pause, self._has_failed = CHECK_SECONDS if self._has_failed else 0, True
        else:
            pause, self._has_failed, self._bucket_error = CHECK_SECONDS, False, ""
        self._next_check = began + pause if term == self._grant.term else 0.0

    def _record_bucket_error(self, error: str) -> None:
        self._bucket_error = f"the federation cannot use the bucket, so it could not revoke the lease of {self.cluster}"
        self._bucket_error += f": {error}"

    async def _seal_and_try(self, term: str, *, is_trial: bool) -> None:
        """Write a seal unless it is intact, and begin a new term if a canceled failover has left a revocation."""

        def is_current() -> bool:
            return self._withdrawal is None and term == self._grant.term

        is_sealed = bool(self._grant.seal) and not is_trial and await self._bucket.seal(term) == self._grant.seal
        if is_sealed:
            return
        if await self._bucket.is_revoked(term):
            if is_current():
                self._replace_term()
            return
        if is_current() and not (self._grant.seal and await self._bucket.seal(term) == self._grant.seal):
            seal = await self._bucket.write_seal(term)
            self._grant = replace(self._grant, seal=seal) if is_current() else self._grant
        if is_trial:
            await self._bucket.try_writes(term)
            self._next_trial = monotonic() + TRIAL_SECONDS if term == self._grant.term else 0.0

    def _must_revoke(self, withdrawal: Withdrawal) -> bool:
        if withdrawal.is_revoked or not (replacement := self._replacement()).is_decided:
            return False
        is_known, is_probed = self._phase == READY or self._has_left, self._grant.probed
        return must_revoke(
            replacement, self.evidence(), is_reachable=is_known, is_probed=is_probed, is_lapsed=withdrawal.is_lapsed
        )

    async def _watch_and_revoke_lease(self, withdrawal: Withdrawal) -> None:
        if (stored := self._member.grants.get(self._schedule)) and stored.withdrawn == withdrawal.id:
            if withdrawal.wait == SHORT.wait:
                withdrawal.count_from(max(self._member.confirmed, self._short_since), self._lease)
        elif not self._has_left:
            return
        if withdrawal.is_expired:
            return
        term, revokes = self._grant.term, self._must_revoke(withdrawal)
        await self._bucket.revoke_and_read(term, withdrawal, revokes=revokes, is_current=True)
        if not revokes and self._must_revoke(withdrawal):  # the lease has lapsed
            await self._bucket.revoke_and_read(term, withdrawal, revokes=True, is_current=True)
        if withdrawal.error:
            self._has_failed, self._next_trial = True, 0.0
            self._record_bucket_error(withdrawal.error)
        else:
            self._bucket_error = ""

    async def _retire_terms(self) -> None:
        """Revoke the earlier terms once all ready nodes have the current one, or the cluster must stop anyway."""
        is_stopped = self._withdrawal is not None and self._withdrawal.is_revoked
        if self._report.problem and not (is_stopped or self._has_left):
            return
        for term in self._grant.retiring:
            await self._bucket.revoke_and_read(term, self._retirement(term), revokes=True, is_current=False)
            if self._retirement(term).is_expired:
                self._grant = replace(self._grant, retiring=tuple(t for t in self._grant.retiring if t != term))
                del self._retirements[term]
