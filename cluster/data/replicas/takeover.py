"""Promote the replica of a group whose node is lost. cluster/decisions/0094-replicated-volumes.md has the proof."""

import asyncio
import datetime as dt
import itertools
import logging
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from cluster.api.resources import NODES
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import RENEWAL, WAIVE, Outcome, Record, Term
from cluster.client.rest import get_or_none
from cluster.clock import monotonic
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX, NodeCopies
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.leases.promises import after_mark
from cluster.data.replicas.condition import FILES
from cluster.data.replicas.copying import Copying
from cluster.data.replicas.decision import promoted
from cluster.data.replicas.directories import holding_on, unchanged_copy
from cluster.data.replicas.facts import LEASE_WAIT
from cluster.data.replicas.loss_notes import describe_own_copy, with_outcome
from cluster.data.replicas.records import ChangedError
from cluster.data.replicas.work import Work, prefix_for
from cluster.data.safeguards import Proof
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object, annotations_of, key_of
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time

log = logging.getLogger(__name__)

_POLL_SECONDS, _LAST_WRITES_SECONDS = 0.25, 10.0


async def promote(work: Work, successor: str, new_term: str, proof: Proof, *, is_answering: bool) -> None:
    """Give the group's volumes to the successor. Raises BackupError or ApiError."""
    group, target = work.group, work.copies(successor)
    records = await work.records.change(group.names, lambda stored: _revoked(work, stored, successor, new_term))
    if proof is not Proof.WAIVED:
        await _wait_for_leases(work, target, [record.term.name for record in records.values() if record.term])
    if successor == group.replica:
        times = await _from_replica(work, target, is_answering=is_answering)
    else:
        times = await _from_older_files(work, target)
    time = format_time(max(times)) if times else group.claims[group.names[0]]["metadata"]["creationTimestamp"]

    def decide(stored: dict[str, Record]) -> dict[str, Record]:
        if stored != records:  # the node has returned, or a federation has stepped in
            raise ChangedError
        return {name: promoted(record, target.node, time) for name, record in stored.items()}

    await work.records.change(group.names, decide)
    log.info("node %s has taken over %s from node %s, with the proof %s", successor, group.key, group.node, proof)


async def activate_own_copy(work: Work) -> None:
    """Let the group's node continue from its copy. The loss is recorded first. Raises BackupError or ApiError."""
    group = work.group
    if (holding := await holding_on(work, group.node)) is None:
        raise BackupError(f"node {group.node} has no complete copy")
    text = describe_own_copy(group.node, format_time(holding.time))
    outcome = Outcome(loss=text, text=text)
    await work.records.change_each(group.records, lambda record: replace(with_outcome(record, outcome), replica=""))
    await _activate(work, work.copies(group.node), REPLICA_PREFIX)
    for namespace, name in map(key_of, group.claims.values()):  # the waiver must not apply to a later loss of the node
        await work.client.patch(CLAIMS, name, {"metadata": {"annotations": {WAIVE: None}}}, namespace=namespace)
    for progress in work.progress.values():
        progress.errors.pop(FILES, None)


async def _from_replica(work: Work, target: NodeCopies, *, is_answering: bool) -> list[dt.datetime]:
    """Activate the replica, and return times before which it has all writes."""
    if is_answering:
        try:
            async with asyncio.timeout(_LAST_WRITES_SECONDS):
                await Copying(work, target.node).send_last_writes()
        except (BackupError, ApiError, TimeoutError) as error:
            log.info("the last writes of %s stay on their node: %s", work.group.key, str(error) or "timed out")
    times = await _activate(work, target, prefix_for(work.group.node, target.node))
    known = [each.complete_until for each in work.progress.values()]
    return [*times, min(filter(None, known))] if all(known) else times


async def _from_older_files(work: Work, target: NodeCopies) -> list[dt.datetime]:
    """Like `_from_replica`, for a node that had the volumes or their replica earlier."""
    if (holding := await holding_on(work, target.node)) is None:
        raise BackupError(f"node {target.node} has no complete copy")
    if holding.is_own:  # this fails while a paused Pod has the files, and the next copy opens them again
        await for_each(work.group.names, target.close)
    else:
        await _activate(work, target, REPLICA_PREFIX)
    return [holding.time]


def _revoked(work: Work, stored: dict[str, Record], successor: str, new_term: str) -> dict[str, Record]:
    """Return the records with revoked terms. A node without one gets one, so that it stops its Pods if it returns."""
    group, revoked = work.group, {}
    if stored != group.records:
        raise ChangedError
    for number, (name, record) in enumerate(stored.items()):
        namespace, claim = key_of(group.claims[name])
        new = Term(name=f"{new_term}{number}", namespace=namespace, claim=claim, node=group.node, witness=successor)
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
    mark = annotations_of(node).get(RENEWAL) if node is not None else ""
    needs_only_witness = mark is None or all(after_mark(term, mark) in silences for term in terms)
    left = max(LEASE_WAIT - silences.get(term, LEASE_WAIT - _POLL_SECONDS) for term in terms)
    return 0.0 if left <= 0 and (needs_only_witness or waited >= LEASE_WAIT) else max(left, _POLL_SECONDS)


async def _activate(work: Work, target: NodeCopies, prefix: str) -> list[dt.datetime]:
    """Give the replicas the files of their last common copy, and return its time if one was needed."""
    names = work.group.names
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
