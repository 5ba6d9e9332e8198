"""Runs the fencing of one application in the cluster that has its data, and turns its findings into evidence."""

import asyncio
import datetime as dt
from collections.abc import Callable
from dataclasses import replace

from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.data.leases.timers import SHORT, Timers, timers_of
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.gate import Replacement
from federation.applications.fencing.answers import Answers
from federation.applications.fencing.bucket_watch import BucketWatch
from federation.applications.fencing.caches import Caches
from federation.applications.fencing.grants import ClusterVersion, Grant
from federation.applications.fencing.lease_state import LeaseState
from federation.applications.fencing.probing import Probing
from federation.applications.fencing.silent_nodes import SilentNodes
from federation.applications.fencing.term_bucket import TermBucket
from federation.applications.fencing.withdrawal import Signs, Withdrawal, must_revoke
from federation.membership.health import READY, UNREACHABLE

ALIVE_SECONDS = 30.0
"""While its nodes reach the bucket, a cluster with short timers is tolerated for as long as one with the default."""
_DEPENDS = "an outage of the federation or of the API would stop the application"


class ApplicationGuard:
    """Call `run` in a task, for as long as the data is in this cluster."""

    def __init__(
        self, client: ApiClient, caches: Caches, state: LeaseState, replacement: Callable[[], Replacement]
    ) -> None:
        self._state, self.cluster, self._replacement = state, state.cluster, replacement
        self._answers = Answers(client, caches, state)
        self._bucket = TermBucket(caches, state.schedule, self._state.grant.region)
        self._loops = (
            Probing(self._state, self._answers, replacement),
            BucketWatch(client, self._state, self._bucket, self._must_revoke),
        )
        self._expiry, self._why_no_lease = (0.0, ""), ""

    async def run(self) -> None:
        """Run until cancelled. The loops sleep until `update_grant` finds work for them."""
        async with asyncio.TaskGroup() as tasks:
            for loop in self._loops:
                tasks.create_task(loop.run())

    def update_grant(self, schedule: Object, member: ClusterVersion | None, lease: Timers | None) -> Grant:
        """Return what the Cluster's status must say, and wake the loops. `lease` is None without fencing."""
        self._state.member = member or self._state.member
        # The nodes of a member that is too old could not keep a lease, or would not end it in time.
        self._why_no_lease = self._state.member.why_outdated if lease else ""
        lease = None if self._why_no_lease else lease
        self._state.update(schedule, lease, self._replacement(), self._bucket.region)
        for loop in self._loops:
            loop.wake()
        return self._state.grant

    def _must_revoke(self, withdrawal: Withdrawal) -> bool:
        if withdrawal.is_revoked or not (replacement := self._replacement()).is_decided:
            return False
        state = self._state
        signs = Signs(
            is_reachable=state.phase == READY or state.has_left,
            has_dead_nodes=state.has_left or not state.member.has_ready_nodes or bool(state.data().unready_nodes),
            is_probed=state.grant.probed,
            is_lapsed=withdrawal.is_lapsed,
        )
        return must_revoke(replacement, self.evidence(), signs)

    def evidence(self) -> Evidence:
        state = self._state
        # DNS sends no client to a cluster that has left, and a stolen one could answer forever.
        evidence = (
            Evidence() if state.has_left else Evidence(answers=self._why_may_answer(), maintenance=state.maintenance)
        )
        if not state.grant.term:
            return replace(evidence, not_fenced=self._why_no_lease, cannot_fence=self._why_no_lease)
        evidence = self._with_withdrawal(evidence, state.withdrawal) if state.withdrawal else self._with_lease(evidence)
        if (problem := state.report.problem or self._why_unguarded()) and not (state.has_left or state.is_handing_over):
            return replace(evidence, cannot_fence=f"{self.cluster} cannot fence the application: {problem}")
        return evidence

    def _with_lease(self, evidence: Evidence) -> Evidence:
        warning = self._state.report.warning
        return replace(
            evidence,
            not_fenced=f"{self.cluster} has the lease",
            cannot_revoke=self._state.bucket_error,
            cannot_renew=f"{_DEPENDS}, because {warning}" if warning else "",
            warning=self._warning(),
        )

    def _with_withdrawal(self, evidence: Evidence, withdrawal: Withdrawal) -> Evidence:
        evidence = replace(evidence, is_withdrawn=not self._state.grant.only_nodes)
        withdrawals = (withdrawal, *map(self._state.retirement, self._state.grant.retiring))
        if not (pending := [each for each in withdrawals if not each.is_expired]):
            return replace(evidence, has_lease_ended=True, is_cut_off=withdrawal.is_unused)
        not_fenced, cannot_revoke = pending[0].reasons(self.cluster, monotonic())
        return replace(
            evidence,
            not_fenced=not_fenced,
            fenced_at="" if cannot_revoke else self._fenced_at(pending),
            cannot_revoke=cannot_revoke,
            is_alive=self._is_alive(withdrawal),
        )

    def _why_may_answer(self) -> str:
        """Without probes that answered until the outage, only the nodes can show that a silent one has its Pods."""
        state = self._state
        if self._answers.reason or state.grant.probed or not state.grant.term or state.phase == UNREACHABLE:
            return self._answers.reason
        is_silent = self._replacement() is Replacement.SUSPECTED or self._state.data().dead_nodes
        if state.is_revoked or (state.member.has_ready_nodes and not is_silent):
            return ""
        return (state.silent_nodes or SilentNodes()).why_pods_may_run(self.cluster, timers_of(state.grant.term))

    def _why_unguarded(self) -> str:
        """Name a node that has missed its heartbeats, before its cluster has noticed that."""
        dead = () if self._state.report.guarded else self._state.data().dead_nodes
        return f"node {dead[0].name} is silent, and not every node has run the lease guard" if dead else ""

    def _is_alive(self, withdrawal: Withdrawal) -> bool:
        is_recent = self._state.phase == UNREACHABLE and monotonic() < withdrawal.began + ALIVE_SECONDS
        return is_recent and withdrawal.is_renewed and withdrawal.wait == SHORT.wait and not self._state.has_left

    def _warning(self) -> str:
        if self._bucket.has_temporary_keys:
            return f"{_DEPENDS}, because the repository's Secret has an AWS_SESSION_TOKEN, so its keys will expire"
        if self._state.report.guarded or self._state.report.problem:
            return ""
        return (
            f"the loss of a node of {self.cluster} would not fail over by itself, because a node does not run the "
            "service lease-guard"
        )

    def _fenced_at(self, pending: list[Withdrawal]) -> str:
        """Return when the last one expires. A time is converted once, so that the status is the same in each poll."""
        times = [withdrawal.expires for withdrawal in pending if withdrawal.expires is not None]
        if len(times) < len(pending):
            return ""
        if (expires := max(times)) != self._expiry[0]:
            self._expiry = expires, format_time(utc_now() + dt.timedelta(seconds=expires + 1 - monotonic()))
        return self._expiry[1]
