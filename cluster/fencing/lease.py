"""How long one node may run the Pods of one application. Pure. All times are on the node's own clock."""

import msgspec

from cluster.fencing.fences import Fence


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

    def is_valid(self, now: float) -> bool:
        return self.deadline is not None and now < self.deadline

    def needs_bucket(self, now: float) -> bool:
        timers = self.fence.timers
        is_confirmed = self.confirmed is not None and now < self.confirmed + timers.bucket_after
        return self.is_valid(now) and not is_confirmed and not self.is_valid(now + timers.lease - timers.renewal)

    def record_read(self, fence: Fence, requested: float) -> None:
        """
        Extend the lease with the result of a consistent read that began at `requested`.

        The next renewal may have been on its way for any time. The one after it cannot have been decided before the
        next was stored, so it proves that the federation still agreed after this read began.
        """
        if fence.renewals < self.fence.renewals:
            self.seen.clear()
        self.fence = fence
        if self.deadline is not None:  # an earlier term or release may have given it a longer one
            self.deadline = min(self.deadline, requested + fence.timers.lease)
        for renewals in [renewals for renewals in self.seen if renewals <= fence.renewals - 2]:
            self.confirmed = self.seen.pop(renewals)
            self.extend(self.confirmed)
        self.seen[fence.renewals] = requested

    def record_bucket_renewal(self, began: float, now: float) -> None:
        """
        Extend the lease with a write of its object by anyone after `began`, after which the node found no revocation.

        It cannot revive an expired lease: the federation may have seen the object unchanged, and failed over.
        """
        if self.is_valid(now):
            self.extend(began)

    def extend(self, confirmed: float) -> None:
        self.deadline = max(confirmed + self.fence.timers.lease, self.deadline or 0.0)
