"""How long one node may run the Pods of one application. Pure. All times are on the node's own clock."""

import msgspec

from cluster.data.leases.fences import Fence


class Lease(msgspec.Struct):
    fence: Fence
    deadline: float | None = None
    """None until the first confirmation after the machine has started."""
    confirmed: float | None = None
    """The last time at which the federation is known to have agreed."""
    pods: set[str] = set()
    """The UIDs of the Pods that the fence covers."""
    seen: dict[int, float] = {}
    """For recent values of `renewals`, the start of the last request that returned the value."""
    started: set[str] = set()
    """The Pods that have been allowed to start containers since they were last killed."""
    revoked: str = ""
    """The term whose revocation was found in the bucket."""
    paused_at: float = 0.0
    """When the Pods were last paused."""

    def is_valid(self, now: float) -> bool:
        is_over = self.fence.replica is not None and self.fence.replica.is_revoked
        return self.deadline is not None and now < self.deadline and not is_over

    @property
    def is_revoked(self) -> bool:
        return self.fence.replica.is_revoked if self.fence.replica else self.revoked == self.fence.term

    def needs_bucket(self, now: float) -> bool:
        timers = self.fence.timers
        is_confirmed = self.confirmed is not None and now < self.confirmed + timers.bucket_after
        return not is_confirmed and not self.is_valid(now + timers.lease - timers.renewal)

    def record_read(self, fence: Fence, requested: float) -> None:
        """Take the fence that a consistent read has returned, which began at `requested`."""
        if fence.renewals < self.fence.renewals:
            self.seen.clear()
        self.fence = fence
        if self.deadline is not None:  # an earlier term or release may have given it a longer one
            self.deadline = min(self.deadline, requested + fence.timers.lease)
        self.record_counter(fence.renewals, requested)

    def record_counter(self, renewals: int, requested: float) -> None:
        """
        Extend the lease with the counter that a consistent read has returned. Such reads may end in any order.

        The next renewal may have been on its way for any time. The one after it cannot have been decided before the
        next was stored, so it proves that the federation still agreed after this read began.
        """
        for earlier in [earlier for earlier in self.seen if earlier <= renewals - 2]:
            # A read that began before the other may be from before the counter started again.
            self.confirmed = max(min(self.seen.pop(earlier), requested), self.confirmed or 0.0)
            self.extend(self.confirmed)
        self.seen[renewals] = max(requested, self.seen.get(renewals, requested))

    def record_bucket_renewal(self, term: str, began: float, now: float, *, is_sealed: bool = False) -> None:
        """
        Extend the lease with a write of its object by anyone after `began`, after which the node found no revocation.

        That revives a lapsed lease only if the node also found the seal intact. Without the seal, the federation may
        have failed over, and the bucket may have lost the revocation.
        """
        if term == self.fence.term and (is_sealed or self.is_valid(now)):
            self.extend(began)

    def confirm(self, began: float) -> None:
        """Extend the lease of a replicated volume with a confirmation that was given after `began`."""
        self.confirmed = max(began, self.confirmed or 0.0)
        self.extend(began)

    def merge(self, other: "Lease") -> None:
        """Take what the node's other program has learned about the same term."""
        if other.fence.term != self.fence.term:
            return
        self.deadline = max(filter(None, (self.deadline, other.deadline)), default=None)
        self.confirmed = max(filter(None, (self.confirmed, other.confirmed)), default=None)
        self.paused_at = max(self.paused_at, other.paused_at)
        self.revoked = other.revoked if other.is_revoked else self.revoked

    def extend(self, confirmed: float) -> None:
        self.deadline = max(confirmed + self.fence.timers.lease, self.deadline or 0.0)
