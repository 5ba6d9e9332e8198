"""The guard of one namespace's lease. The rules are the federation's own, and this calls them in the same order."""

import copy
from dataclasses import dataclass

from cluster.data.leases.timers import STANDARD
from federation.api.records.state import DataState
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.gate import Replacement
from federation.applications.fencing import withdrawal as rules
from federation.applications.fencing.answers import SILENCE_SECONDS
from federation.applications.fencing.withdrawal import Withdrawal
from tests.federations.small_worlds.clock import text_of, time_of
from tests.federations.small_worlds.sites import Site
from tests.federations.small_worlds.worlds import Published

_UNKNOWN, _NO_BUCKET = "the federation is checking the application", "the bucket does not answer"
_DAY = 86400


@dataclass(slots=True)
class Guard:
    namespace: str
    cluster: str
    withdrawal: Withdrawal | None = None
    has_bucket: bool = True
    answered: float | None = None
    doubted_since: float | None = None
    silent_since: float | None = None
    answers: str = _UNKNOWN

    def copy(self) -> "Guard":
        other = Guard(*(getattr(self, name) for name in self.__slots__))
        other.withdrawal = self.withdrawal and copy.copy(self.withdrawal)
        return other

    def after_restart(self) -> "Guard":
        """Return the guard of the next leader, which finds only the time of the last answer."""
        return Guard(self.namespace, self.cluster, answered=self.answered, doubted_since=self.doubted_since)

    def fingerprint(self, now: float) -> tuple:
        known = self.has_bucket, self.answers, self.silent_since is None, self._is_probed(now)
        if (lease := self.withdrawal) is None:
            return known
        left = None if lease.is_expired or lease.expires is None else max(0, lease.expires - now)
        return *known, lease.is_lapsed, lease.is_expired, lease.is_revoked, left, min(now - lease.began, STANDARD.wait)

    def _is_probed(self, now: float) -> bool:
        doubted = time_of(now if self.doubted_since is None else self.doubted_since)
        return self.answered is not None and rules.is_recent_answer(time_of(self.answered), doubted)

    def evidence(self, now: float) -> Evidence:
        if (lease := self.withdrawal) is None:
            problem = "" if self.has_bucket else _NO_BUCKET
            return Evidence(answers=self.answers, not_fenced=f"{self.cluster} has the lease", cannot_revoke=problem)
        if lease.is_expired:
            return Evidence(answers=self.answers, has_lease_ended=True)
        not_fenced, problem = lease.reasons(self.cluster, now)
        fenced_at = "" if problem or lease.expires is None else text_of(lease.expires)
        return Evidence(answers=self.answers, not_fenced=not_fenced, fenced_at=fenced_at, cannot_revoke=problem)

    def grant(self, site: Site, replacement: Replacement, now: float) -> None:
        """Withdraw the lease, or grant it. A revoked one is granted in a new term, which the site has to receive."""
        is_revoked = self.withdrawal is not None and self.withdrawal.is_revoked
        if site.silent_since is not None or (replacement.is_decided and (self.has_bucket or is_revoked)):
            self.withdrawal = self.withdrawal or Withdrawal("withdrawal", now)
            return
        self.withdrawal = None
        if site.responds:
            site.revoked -= {self.namespace}

    def probe(self, site: Site, state: DataState, replacement: Replacement, now: float) -> None:
        world, front = site.world, site.world.programs[-1]
        is_doubted = site.silent_since is not None or replacement is not Replacement.NONE
        self.doubted_since = (now if self.doubted_since is None else self.doubted_since) if is_doubted else None
        down = {name for node in state.dead_nodes for name in node.workloads}
        has_address = world.published != Published.NEVER and front.namespace == self.namespace
        has_probe = has_address and (not down or front.title in down)
        if has_probe and world.published == Published.FORMERLY:
            self.answered = -_DAY
        if has_probe and world.published == Published.ALWAYS and site.answers(now):
            self.answered, self.silent_since, self.answers = now, None, "the application still answers"
        else:
            self.silent_since = now if self.silent_since is None else self.silent_since
            self.answers = "" if not has_probe or now - self.silent_since >= SILENCE_SECONDS else self.answers
        if not is_doubted:
            self.silent_since, self.answers = None, _UNKNOWN

    def watch_bucket(
        self, site: Site, state: DataState, replacement: Replacement, now: float, *, has_bucket: bool
    ) -> None:
        self.has_bucket, lease = has_bucket, self.withdrawal
        if lease is None or lease.is_expired:
            return
        lease.error = "" if has_bucket else _NO_BUCKET
        if not has_bucket:
            return
        lease.record_lease(repr(site.written.get(self.namespace)).encode(), now, now)
        signs = rules.Signs(site.silent_since is None, bool(state.unready_nodes), self._is_probed(now), lease.is_lapsed)
        if not lease.is_revoked and rules.must_revoke(replacement, self.evidence(now), signs):
            site.revoked, lease.revoked_at = site.revoked | {self.namespace}, now
            lease.record_lease(repr(site.written.get(self.namespace)).encode(), now, now)
        if lease.is_revoked:
            lease.record_revocation(b"revoked", now, now)
