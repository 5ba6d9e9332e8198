"""Gathers the evidence about one application in the cluster that has its data, and decides on its grant."""

import asyncio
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
from cluster.fencing.renewal import RETRIAL_SECONDS, TRIAL_SECONDS, WRITE_TRIAL_SECONDS
from cluster.fencing.timers import SHORT, SHORT_MARK, STANDARD, Timers, timers_of
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from federation.failover.choice.evidence import Evidence
from federation.failover.choice.gate import Replacement
from federation.failover.fencing.answers import Answers
from federation.failover.fencing.caches import Caches
from federation.failover.fencing.grants import SERIAL_DIGITS, ClusterVersion, FenceReport, Grant, term_prefix
from federation.failover.fencing.term_bucket import TermBucket
from federation.failover.fencing.withdrawal import Sighting, Withdrawal, must_revoke
from federation.membership.health import READY, UNREACHABLE
from federation.membership.remedies import why_data_stays

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
LATE_SECONDS = 2.5
"""The age of a short lease's last confirmation at which the guard reads the lease object, to count from there."""
_UNKNOWN = FenceReport("", "it has not reported the fence yet, which an agent of Hanse 0.2.0 never does")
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
        self._grant = self._member.grants.get(schedule) or Grant(*schedule)
        self._withdrawal: Withdrawal | None = None
        self._was_enforced, self._short_since = False, math.inf
        self._expiry = 0.0, ""
        self._bucket = TermBucket(caches, schedule, self._grant.region)
        self._retirements: dict[str, Withdrawal] = {}
        self._bucket_error, self._next_trial, self._next_write_trial = "", 0.0, 0.0
        self._handover_ends = 0.0
        self._lease: Sighting | None = None
        """The lease object of a short term, before a withdrawal."""
        self._last_look = self._next_look = 0.0
        self._needs_bucket, self._needs_probes = asyncio.Event(), asyncio.Event()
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
        return self._is_short and not (has_problem or why_data_stays(self._member.cluster, utc_now()))

    def update_grant(self, schedule: Object, member: ClusterVersion | None, lease: Timers | None) -> Grant:
        """Return what the Cluster's status must say, and wake the loops. `lease` is None without fencing."""
        self._member, replacement = member or self._member, self._replacement()
        if lease is None or (self._has_left and not self._grant.term):
            self._withdrawal, self._grant = None, Grant(*self._schedule)
        else:
            is_suspected = replacement is Replacement.SUSPECTED and self._can_renew_in_bucket
            self._decide(
                schedule, lease, is_doubted=self._phase == UNREACHABLE or replacement.is_decided or is_suspected
            )
            self._grant = replace(
                self._grant, only_nodes=is_suspected or (self._grant.only_nodes and replacement.is_decided)
            )
        if self._phase != READY or replacement is not Replacement.NONE or self._is_probe_due():
            self._needs_probes.set()
        is_due = self._grant.term and (monotonic() >= self._next_trial or self._is_look_due())
        if is_due or self._withdrawal or self._grant.retiring:
            self._needs_bucket.set()
        return self._grant

    def _decide(self, schedule: Object, lease: Timers, *, is_doubted: bool) -> None:
        """Update the withdrawal and the term. A withdrawal is forgotten before the lease is granted again."""
        is_enforced, term, prefix = not self._report.problem, self._grant.term, term_prefix(schedule)
        self._short_since = min(self._short_since, monotonic()) if self._is_short else math.inf
        wait = SHORT.wait if self._is_short else STANDARD.wait
        if not is_doubted:
            self._next_trial = 0.0 if self._withdrawal else self._next_trial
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
        self._grant = replace(self._grant, term=term, retiring=retiring)
        self._next_trial = self._next_write_trial = self._next_look = 0.0
        self._lease, self._short_since = None, math.inf
        if retiring:
            self._handover_ends = monotonic() + HANDOVER_SECONDS

    def evidence(self) -> Evidence:
        maintenance = "" if self._has_left else why_data_stays(self._member.cluster, utc_now())
        # DNS sends no client to a cluster that has left, and a stolen one could answer forever.
        evidence = Evidence(answers="" if self._has_left else self._answers.reason, maintenance=maintenance)
        if not self._grant.term:
            return evidence
        if self._withdrawal is None:
            evidence = replace_fields(
                evidence,
                not_fenced=f"{self.cluster} has the lease",
                cannot_fence=self._bucket_error,
                warning=self._warning(),
            )
        else:
            pending = [self._withdrawal, *map(self._retirement, self._grant.retiring)]
            pending = [withdrawal for withdrawal in pending if not withdrawal.is_expired]
            if pending:
                not_fenced, cannot_fence = pending[0].reasons(self.cluster, monotonic())
                fenced_at = self._fenced_at(pending) if not_fenced else ""
                evidence = replace_fields(
                    evidence,
                    not_fenced=not_fenced,
                    fenced_at=fenced_at,
                    cannot_fence=cannot_fence,
                    is_alive=self._is_alive(self._withdrawal),
                )
            else:
                evidence = replace_fields(evidence, is_cut_off=self._withdrawal.is_unused)
        is_handed_over = self._withdrawal is None and monotonic() < self._handover_ends
        if (problem := self._report.problem) and not (self._has_left or is_handed_over):
            return replace_fields(evidence, cannot_fence=f"{self.cluster} cannot fence the application: {problem}")
        return evidence

    def _is_alive(self, withdrawal: Withdrawal) -> bool:
        is_recent = self._phase == UNREACHABLE and monotonic() < withdrawal.began + ALIVE_SECONDS
        return is_recent and withdrawal.is_renewed and withdrawal.wait == SHORT.wait and not self._has_left

    def _warning(self) -> str:
        why = self._report.warning
        if not why and self._bucket.has_temporary_keys:
            why = "the repository's Secret has an AWS_SESSION_TOKEN, so its keys will expire"
        return f"an outage of the federation or of the API would stop the application, because {why}" if why else ""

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
                elif self._grant.term and monotonic() >= self._next_trial:
                    await self._try_bucket()
                elif self._is_look_due():
                    await self._look_at_lease()
                await self._retire_terms()
                left = withdrawal.expires - monotonic() if withdrawal and withdrawal.expires else 0
                await asyncio.sleep(left + 0.01 if 0 < left < 2 * POLL_SECONDS else self._pause())
                if left > 0:
                    self._needs_bucket.set()

    def _pause(self) -> float:
        return POLL_SECONDS if self._withdrawal or self._grant.retiring else 0

    def _is_probe_due(self) -> bool:
        """Return whether to probe a healthy cluster, which is done only until the application has answered once."""
        return bool(self._grant.term) and not self._grant.probed and monotonic() >= self._next_probe

    async def _probe(self) -> None:
        while await self._needs_probes.wait():
            self._needs_probes.clear()
            is_doubted = self._phase != READY or self._replacement() is not Replacement.NONE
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

    async def _try_bucket(self) -> None:
        """Read and write in the bucket, and begin a new term if a canceled failover has left a revocation there."""
        term, began = self._grant.term, monotonic()
        try:
            if await self._bucket.is_revoked(term):
                if self._withdrawal is None and term == self._grant.term:
                    self._replace_term()
                return
            if began >= self._next_write_trial:
                await self._bucket.try_writes(term)
                self._next_write_trial = began + WRITE_TRIAL_SECONDS if term == self._grant.term else 0.0
        except BucketError as error:
            self._bucket_error = f"the federation cannot use the bucket for the lease of {self.cluster}: {error}"
            self._next_trial = began + RETRIAL_SECONDS
        else:
            self._bucket_error, self._next_trial = "", began + TRIAL_SECONDS if term == self._grant.term else 0.0

    async def _watch_and_revoke_lease(self, withdrawal: Withdrawal) -> None:
        if (stored := self._member.grants.get(self._schedule)) and stored.withdrawn == withdrawal.id:
            if withdrawal.wait == SHORT.wait:
                withdrawal.count_from(max(self._member.confirmed, self._short_since), self._lease)
        elif not self._has_left:
            return
        replacement, is_known = self._replacement(), self._phase == READY or self._has_left
        if withdrawal.is_expired and (withdrawal.is_revoked or not replacement.is_decided):
            return
        revokes = must_revoke(replacement, self.evidence(), is_reachable=is_known, is_probed=self._grant.probed)
        await self._bucket.read_lease_and_revoke(
            self._grant.term, withdrawal, revokes=revokes, is_final=replacement.is_decided
        )

    async def _retire_terms(self) -> None:
        """Revoke the earlier terms once all ready nodes have the current one, or the cluster must stop anyway."""
        is_stopped = self._withdrawal is not None and self._withdrawal.is_revoked
        if self._report.problem and not (is_stopped or self._has_left):
            return
        for term in self._grant.retiring:
            await self._bucket.read_lease_and_revoke(term, self._retirement(term), revokes=True, is_final=False)
            if self._retirement(term).is_expired:
                self._grant = replace(self._grant, retiring=tuple(t for t in self._grant.retiring if t != term))
                del self._retirements[term]
