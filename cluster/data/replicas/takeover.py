"""Promote the replica of a group whose node is silent. cluster/decisions/0094-replicated-volumes.md has the proof."""

import asyncio
import datetime as dt
import itertools
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from cluster.api.resources import NODES
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import RENEWAL, Record, Term
from cluster.client.rest import get_or_none
from cluster.clock import monotonic
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX, NodeCopies
from cluster.data.errors import BackupError
from cluster.data.replicas.decision import promoted
from cluster.data.replicas.directories import unchanged_copy
from cluster.data.replicas.facts import LEASE_WAIT
from cluster.data.replicas.loss_notes import describe_loss
from cluster.data.replicas.records import ChangedError
from cluster.data.replicas.work import Work, prefix_for
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object, annotations_of, key_of
from cluster.machinery.timestamps import format_time

_POLL_SECONDS = 0.25


async def promote(work: Work, new_term: str, *, is_off: bool) -> None:
    """With `is_off`, only a person can tell that the node runs nothing. Raises BackupError or ApiError."""
    group, target = work.group, work.copies(work.group.replica)
    records = await work.records.change(group.names, lambda stored: _revoked(work, stored, new_term))
    if not is_off:
        await _wait_for_leases(work, target, [record.term.name for record in records.values() if record.term])
    times = await _activate(work, target)
    known = [each.complete_until for each in work.progress.values()]
    times += [min(filter(None, known))] if all(known) else []
    time = format_time(max(times)) if times else group.claims[group.names[0]]["metadata"]["creationTimestamp"]

    def decide(stored: dict[str, Record]) -> dict[str, Record]:
        if stored != records:  # the node has returned, or a federation has stepped in
            raise ChangedError
        return {name: promoted(record, target.node, time) for name, record in stored.items()}

    await work.records.change(group.names, decide)
    work.report("Warning", "ReplicaPromoted", describe_loss(group.node, target.node, time))


def _revoked(work: Work, stored: dict[str, Record], new_term: str) -> dict[str, Record]:
    """Return the records with revoked terms. A node without one gets one, so that it stops its Pods if it returns."""
    group, revoked = work.group, {}
    if stored != group.records:
        raise ChangedError
    for number, (name, record) in enumerate(stored.items()):
        namespace, claim = key_of(group.claims[name])
        new = Term(name=f"{new_term}{number}", namespace=namespace, claim=claim, node=group.node, witness=group.replica)
        revoked[name] = record.with_term(replace(record.term or new, is_revoked=True))
    return revoked


async def _wait_for_leases(work: Work, witness: NodeCopies, terms: Collection[str]) -> None:
    """Return once no confirmation by the witness or by the API can still let the node run the Pods."""
    revoked_at = monotonic()
    while True:
        silences = await witness.final_silences()
        node = await get_or_none(work.client, NODES, work.group.node)
        if not (seconds := seconds_to_wait(terms, silences, node, monotonic() - revoked_at)):
            return
        await asyncio.sleep(seconds)


def seconds_to_wait(terms: Collection[str], silences: Mapping[str, float], node: Object | None, waited: float) -> float:
    """Return when to look again, or 0 if the leases have ended. The terms were revoked `waited` seconds ago. Pure."""
    has_no_mark = node is not None and RENEWAL not in annotations_of(node)
    left = max(LEASE_WAIT - silences.get(term, LEASE_WAIT - _POLL_SECONDS) for term in terms)
    return 0.0 if left <= 0 and (has_no_mark or waited >= LEASE_WAIT) else max(left, _POLL_SECONDS)


async def _activate(work: Work, target: NodeCopies) -> list[dt.datetime]:
    """Give the replicas the files of their last common copy, and return its time if one was needed."""
    names, prefix = work.group.names, prefix_for(work.group.node, target.node)
    are_replicas = await for_each(names, lambda volume: _undo_promotion(target, volume, prefix))
    if not (volumes := list(itertools.compress(names, are_replicas))):
        return []
    if not (copies := [copy for copy in await target.complete(volumes) if copy.name.startswith(prefix)]):
        raise BackupError(f"node {target.node} has no complete copy")
    # A newer copy of only some volumes must not pass for files that the claims have.
    await target.prune(volumes, REPLICA_PREFIX, [copies[-1].name])
    await for_each(volumes, lambda volume: target.promote(volume, copies[-1].name))
    return [copies[-1].time]


async def _undo_promotion(target: NodeCopies, volume: str, prefix: str) -> bool:
    """
    Make a directory a replica again that an interrupted attempt has promoted, and return whether it is one.

    If Pods have used it, a restore of etcd has taken the record back, and its files are newer than any copy.
    """
    if (listing := await target.listing(volume)).role is Role.REPLICA:
        return True
    if copy := await unchanged_copy(target, volume, [name for name in listing.names if name.startswith(prefix)]):
        await target.close(volume)
        await target.demote(volume, copy)
    return bool(copy)
