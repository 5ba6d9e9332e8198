"""Correct a record that a restore of etcd has taken back to the time before a switch or a promotion."""

import asyncio
import contextlib
import datetime as dt
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import Record
from cluster.data.copies.instant.copies import Copy, Listing
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX
from cluster.data.errors import BackupError
from cluster.data.replicas.decision import handed_over
from cluster.data.replicas.directories import listing_or_none, unchanged_copy
from cluster.data.replicas.records import ChangedError
from cluster.data.replicas.work import Work, prefix_for
from cluster.data.waiting import for_each
from cluster.machinery.status_errors import ApiError

_ANSWER_SECONDS = 5.0


async def follow_files(work: Work, volume: str, record: Record, own: Listing | None) -> None:
    """
    Give the record the node that has newer files than `own`, the directory on its node, if there is such a node.

    Raises ChangedError if it has changed the record.
    """
    role = own.role if own else None
    excluded = {record.node, *(term.node for term in record.terms)}
    nodes = [node for node in (record.others if role is Role.CLOSED else work.ready_nodes()) if node not in excluded]
    listings = await for_each(nodes, lambda node: _used_files(work, volume, record, node, role))
    used = {node: listing for node, listing in zip(nodes, listings, strict=True) if listing}
    found = _last_users(used, own.copies if own and role is Role.REPLICA else ())
    if not found and role is not Role.CLOSED:  # the node with the files may be lost
        found = await _with_newest_copy(work, volume, record.node, nodes, has_own_copy=role is Role.REPLICA)
    if len(found) == 1:
        await work.records.change_each({volume: record}, lambda old: _following(old, found[0], used))
        raise ChangedError


def _following(record: Record, node: str, users: Iterable[str]) -> Record:
    """Give the record the node. The earlier users join it, so that the writes that only they have are retained."""
    others = tuple(dict.fromkeys((*record.others, *users)))
    return replace(handed_over(replace(record, others=others), node), replica="")


async def _used_files(work: Work, volume: str, record: Record, node: str, own_role: Role | None) -> Listing | None:
    """Return the node's directory if Pods have used it, and if the node responds."""
    with contextlib.suppress(BackupError, ApiError, TimeoutError):  # if it has such files, it keeps them
        async with asyncio.timeout(_ANSWER_SECONDS):
            listing = await (other := work.copies(node)).listing(volume)
            is_used = not (own_role is Role.CLOSED and await unchanged_copy(other, volume, listing.names))
            has_files = listing.role is not Role.REPLICA and is_used
            if has_files and not (own_role is None and await _is_behind_replica(work, volume, record, listing)):
                return listing
    return None


async def _is_behind_replica(work: Work, volume: str, record: Record, listing: Listing) -> bool:
    """A node that was removed after a promotion can join again with its old files, which no record mentions."""
    if (last := _last_time(listing.copies)) is None or not record.replica:
        return False
    replica, prefix = work.copies(record.replica), prefix_for(record.node, record.replica)
    copies = known.copies if (known := await listing_or_none(replica, volume)) else []
    return any(copy.time > last for copy in copies if copy.name.startswith(prefix))


def _last_users(used: Mapping[str, Listing], received: Iterable[Copy]) -> list[str]:
    """Return the nodes that may have used the volume last. A node that was given up lacks its successor's copies."""
    times = {node: _last_time(listing.copies) for node, listing in used.items()}
    latest = max(filter(None, (*times.values(), _last_time(received))), default=None)
    return [node for node, time in times.items() if time in (None, latest)]


async def _with_newest_copy(work: Work, volume: str, source: str, nodes: list[str], *, has_own_copy: bool) -> list[str]:
    """
    Return the node whose copy was made after the snapshot that etcd was restored from, if there is one.

    A source without a directory may only lack its disk, so a copy that it has sent itself proves nothing.
    """
    known = work.progress[volume].complete_until
    own, *others = await for_each([source, *nodes], lambda node: _last_copy_on(work, volume, node))
    if not (copies := {node: copy for node, copy in zip(nodes, others, strict=True) if copy}):
        return []
    newest = max(copies, key=lambda node: copies[node].time)
    if has_own_copy:
        known = own.time if own else None
    elif copies[newest].name.startswith(prefix_for(source, newest)):
        return []
    return [newest] if known and copies[newest].time > known else []


async def _last_copy_on(work: Work, volume: str, node: str) -> Copy | None:
    """Return the node's last copy, or None if it has none or does not respond."""
    with contextlib.suppress(BackupError, ApiError, TimeoutError):
        async with asyncio.timeout(_ANSWER_SECONDS):
            return _last(await work.copies(node).complete([volume]))
    return None


def _last(copies: Iterable[Copy]) -> Copy | None:
    sent = (copy for copy in copies if copy.name.startswith(REPLICA_PREFIX))
    return max(sent, key=lambda copy: copy.time, default=None)


def _last_time(copies: Iterable[Copy]) -> dt.datetime | None:
    return last.time if (last := _last(copies)) else None
