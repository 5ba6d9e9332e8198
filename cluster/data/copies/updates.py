"""
The steps that keep a standby's copy current, whether the standby is another cluster or a node of this one.

The federation and the controller of replicated volumes differ only in what they record about a copy. Every function
raises BackupError or ApiError.
"""

import contextlib
import datetime as dt
from collections.abc import Collection, Sequence
from typing import NamedTuple

from cluster.clock import monotonic, utc_now
from cluster.data.copies.copiers.instant import InstantCopier
from cluster.data.copies.instant.copies import InstantCopies, Listing, Taken, Unreachable, common_base
from cluster.data.copies.passes import Turn
from cluster.data.waiting import for_each
from cluster.machinery.status_errors import ServiceUnavailable

NODE_WAIT = dt.timedelta(minutes=10)
"""How long a promotion waits for a node, unless it would lose only the last moments. A reboot takes less."""
FRESH = dt.timedelta(seconds=60)
"""A copy that was no older at the last contact with its source lacks only the last moments."""
RETRY_SECONDS, _LONGEST_RETRY_SECONDS = 5.0, 300.0


class Sent(NamedTuple):
    name: str
    taken: Taken
    until: dt.datetime
    """On the caller's clock. The copy has nothing that was written later."""
    bytes: int


async def has_same_files(source: InstantCopies, claims: Collection[str], copy: str) -> bool:
    """Return whether the claims are known to have the files of their copy, so that no update is needed."""
    return all(await for_each(claims, lambda claim: source.is_unchanged(claim, copy)))


async def send_new_copy(
    copier: InstantCopier, namespace: str, turn: Turn, existing: tuple[str, Taken] | None = None
) -> Sent:
    """Take a copy, unless the caller has just named an `existing` one, and send it when its turn has come."""
    began = monotonic() - turn.waited
    name, taken = existing or await copier.take()
    until = utc_now() - dt.timedelta(seconds=taken.age)
    async with contextlib.AsyncExitStack() as stack:
        if turn.lane is not None:
            await for_each(copier.claims, copier.source.listing)  # the relay needs them, and the pass is still together
            await stack.enter_async_context(turn.lane.slot(namespace, began))
        relay = await copier.send(name)
    turn.cleaning = relay.cleaning
    return Sent(name, taken, until, relay.sent)


def resumable(source: Sequence[str], target: Listing) -> set[str]:
    """Return the copies with which the next update continues. Failed updates may have left others. Pure."""
    return {common_base(source, target.names), target.incomplete}


def retry_seconds(error: Exception, began: float) -> float:
    """Return the pause after an update that began then has failed. A full disk fails only after a whole transfer."""
    is_passing = isinstance(error, ServiceUnavailable | Unreachable)
    return RETRY_SECONDS + (0 if is_passing else min(_LONGEST_RETRY_SECONDS, monotonic() - began))
