"""The timers of a lease. Pure. See federation/decisions/0050-short-leases.md."""

from typing import NamedTuple

SHORT_MARK = "s"
"""Begins the last part of the name of a term with short leases. Programs of any release pass that name on."""


class Timers(NamedTuple):
    """All times are in seconds."""

    lease: int
    """How long a confirmation lets a node run the Pods."""
    renewal: float
    """The time between two confirmations. A node's latest one is up to three times as old."""
    margin: int
    """How much longer the federation waits, for the containers to end and for clocks that run at different rates."""
    bucket_after: float
    """The age of a confirmation at which a node turns to the bucket."""
    bucket_read: float
    """The time between two reads of the lease object after that."""
    bucket_write: float
    """The age of the last known write at which a node writes."""
    silence: float
    """How long the federation has not confirmed a lease when the stand-in begins."""

    @property
    def wait(self) -> int:
        return self.lease + self.margin


STANDARD = Timers(lease=30, renewal=3.0, margin=10, bucket_after=12.0, bucket_read=4.0, bucket_write=8.0, silence=7.0)
SHORT = Timers(lease=20, renewal=1.0, margin=3, bucket_after=6.0, bucket_read=2.0, bucket_write=5.0, silence=5.0)


def timers_of(term: str) -> Timers:
    _, separator, last = term.rpartition("-")
    return SHORT if separator and last.startswith(SHORT_MARK) else STANDARD
