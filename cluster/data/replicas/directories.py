"""
Settle the directories that a replicated volume has on other nodes. Every function raises BackupError or ApiError.

A kubelet deletes only files that are also in a copy. If the volume's current node lacks that copy, they become a
retained claim first.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from cluster.api.quota import SHARED_STORAGE
from cluster.api.storage.annotations import SELECTED_NODE
from cluster.api.storage.claims import volume_mode
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import DISCARD_WRITES, LACKED_BY_REPLICA, Outcome, Record
from cluster.client.rest import get_or_none
from cluster.clock import utc_now
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.copies.copiers.instant import STANDBY_PREFIX
from cluster.data.copies.instant.copies import Absent, Listing
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX, NodeCopies
from cluster.data.errors import BackupError, Reason
from cluster.data.kinds import CLAIMS, RETAINED, RETAINED_REASON, RETAINED_SINCE, STANDBY
from cluster.data.replicas.facts import Holding
from cluster.data.replicas.groups import Member
from cluster.data.replicas.loss_notes import loss_of, with_outcome
from cluster.data.replicas.records import ChangedError
from cluster.data.replicas.work import Work, prefix_for
from cluster.data.standbys.storage import wait_until_bound
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of
from cluster.machinery.status_errors import AlreadyExists, Forbidden, NotFound
from cluster.machinery.timestamps import format_time, parse_time
from cluster.shell_quoting import shell_command

_UNMERGED_PREFIX = "unmerged-"
_SURVEY_SECONDS = 10.0


async def listing_or_none(copies: NodeCopies, volume: str) -> Listing | None:
    with contextlib.suppress(Absent):
        return await copies.listing(volume)
    return None


async def unchanged_copy(copies: NodeCopies, volume: str, names: Sequence[str]) -> str:
    """Return the newest of these copies whose files the volume has, or ""."""
    for name in reversed(names):
        if await copies.is_unchanged(volume, name):
            return name
    return ""


async def holding_on(work: Work, node: str) -> Holding | None:
    """Return the files with which the group could continue on the node, if it has those of all volumes."""
    copies, names = work.copies(node), work.group.names
    listings = await for_each(names, lambda volume: listing_or_none(copies, volume))
    if len(roles := [listing.role for listing in listings if listing]) < len(names):
        return None
    terms = [term for record in work.group.records.values() for term in record.terms if term.node == node]
    if node == work.group.node:  # it has the current files, unless a restore of etcd has taken the record back
        if Role.REPLICA not in roles:
            return None
    elif terms and set(roles) != {Role.REPLICA}:
        is_whole = Role.REPLICA not in roles and len(terms) == len(names)
        return Holding(min(parse_time(term.complete_until) for term in terms), is_own=True) if is_whole else None
    complete = [copy for copy in await copies.complete(names) if copy.name.startswith(REPLICA_PREFIX)]
    return Holding(complete[-1].time) if complete else None


async def survey(work: Work, nodes: Sequence[str]) -> None:
    """Find out which files the nodes have."""
    found = await for_each(nodes, lambda node: holding_on(work, node))
    for progress in work.progress.values():
        progress.holdings = {node: holding for node, holding in zip(nodes, found, strict=True) if holding}
    await asyncio.sleep(_SURVEY_SECONDS)


async def settle(work: Work, node: str, records: Mapping[str, Record]) -> None:
    """Make the node's directories replicas, and end its revoked terms."""
    former = work.copies(node)
    for member in work.group.members:
        if (listing := await listing_or_none(former, member.name)) is None:
            continue
        if listing.role is not Role.REPLICA:
            await _demote(work, member, former, records[member.name])
        for name in await former.names(member.name):
            if not name.startswith((REPLICA_PREFIX, STANDBY_PREFIX)):
                await former.drop(member.name, name)

    def without_term(record: Record) -> Record:
        """Without an outcome, the node has lost its files. The claim then keeps the sentences of the promotion."""
        if (loss := _loss_on(node, record)) and all(outcome.loss != loss for outcome in record.outcomes):
            record = with_outcome(record, Outcome(loss=loss, text=loss))
        return replace(record, terms=tuple(term for term in record.terms if term.node != node))

    if node in work.group.given_up:
        await work.records.change_each(records, without_term)


async def _demote(work: Work, member: Member, former: NodeCopies, record: Record) -> None:
    """Make the directory a replica. If the current node lacks some of its files, a retained claim gets them first."""
    volume, current = member.name, await work.copies(work.group.node).listing(member.name)
    if current.role is not Role.ACTIVE:
        raise BackupError(f"node {work.group.node} does not have the current files of volume {volume}")
    await former.close(volume)
    names, prefix, text = await former.names(volume), prefix_for(work.group.node, former.node), ""
    copy = await unchanged_copy(former, volume, [n for n in names if n.startswith(prefix) and n in current.names])
    if not copy:
        if not (copy := await unchanged_copy(former, volume, [n for n in names if n.startswith(_UNMERGED_PREFIX)])):
            await former.take([volume], copy := f"{_UNMERGED_PREFIX}{secrets.token_hex(4)}")
        if await _discard(work, member, copy):
            text = "They were discarded on request."
        else:
            text = f"Claim {await _retain(work, member, former, copy)} has its files."
    if text or former.node in work.group.given_up:  # afterwards, no further attempt could repeat the comparison
        await _store_outcome(work, member, record, former.node, text)
    await former.demote(volume, copy)


async def _store_outcome(work: Work, member: Member, record: Record, node: str, fate: str) -> None:
    """`fate` is a sentence about the writes that only the node had, or "" if there were none."""
    text = fate and f"Node {node} had writes that the claim lacks. {fate}"

    def with_result(stored: Record) -> Record:
        return with_outcome(stored, Outcome(loss=_loss_on(node, stored), text=text))

    await work.records.change_each({member.name: record}, with_result)
    if member.claim is not None:
        message = text or f"Node {node} has returned, and had no write that the claim lacks."
        work.events.record(member.claim, "Warning" if fate else "Normal", "FormerVolumeSettled", message)


def _loss_on(node: str, record: Record) -> str:
    return loss_of(next((term for term in record.terms if term.node == node), None))


def _retained_name(claim: str, copy: str) -> str:
    return f"{claim[:230].rstrip('.')}-before-{copy.removeprefix(_UNMERGED_PREFIX)}"


async def _discard(work: Work, member: Member, copy: str) -> bool:
    """Return whether a person has given up the files of this very copy, and delete the claim that waits for them."""
    if member.claim is None:
        return False
    namespace, claim = key_of(member.claim)
    if (name := _retained_name(claim, copy)) != annotations_of(member.claim).get(DISCARD_WRITES):
        return False
    with contextlib.suppress(NotFound):
        await work.client.delete(CLAIMS, name, namespace=namespace)
    return True


async def _retain(work: Work, member: Member, former: NodeCopies, copy: str) -> str:
    """Give a new retained claim on the same node the files of the copy, and return its name."""
    if member.claim is None or member.volume is None:
        raise BackupError(f"volume {member.name} has no claim")
    (namespace, claim), spec = key_of(member.claim), member.volume["spec"]
    name = _retained_name(claim, copy)
    since = next((f" after {term.complete_until}" for term in member.record.terms if term.node == former.node), "")
    why = f"it has the files of {claim} from node {former.node}, with writes{since}{LACKED_BY_REPLICA}"
    annotations = {RETAINED_REASON: why, RETAINED_SINCE: format_time(utc_now())}
    manifest = {
        "metadata": {"name": name, "namespace": namespace, "labels": {RETAINED: "true"}, "annotations": annotations},
        "spec": {
            "accessModes": spec["accessModes"],
            "storageClassName": spec["storageClassName"],
            "volumeMode": volume_mode(member.volume),
            "resources": {"requests": {"storage": spec["capacity"]["storage"]}},
        },
    }
    try:
        with contextlib.suppress(AlreadyExists):
            await work.client.create(CLAIMS, manifest)
        created = await work.client.get(CLAIMS, name, namespace=namespace)
        if not created["spec"].get("dataSource"):  # a user's claim with this name must not get other files unreserved
            await former.expect_retained(f"pvc-{created['metadata']['uid']}")
        # This lets the provisioner begin, also after it has given up a node that was full or not ready.
        change: Object = {"metadata": {"annotations": {SELECTED_NODE: former.node}}}
        await work.client.patch(CLAIMS, name, change, namespace=namespace)
        await wait_until_bound(work.client, namespace, name)
    except (BackupError, Forbidden) as error:
        remedy = "Allow that claim in the namespace" if isinstance(error, Forbidden) else "Free space on that node"
        discard = shell_command(
            "kubectl", "annotate", "--overwrite", "pvc", "-n", namespace, claim, f"{DISCARD_WRITES}={name}"
        )
        why = (
            f"node {former.node} has writes that the claim lacks, and cannot keep them in a claim: {error}. {remedy}, "
            f"or discard those writes with `{discard}`"
        )
        raise BackupError(why, reason=Reason.LIMIT_EXCEEDED) from error
    kept = await work.client.get(CLAIMS, name, namespace=namespace)
    # A user can create a claim with this name, but only the provisioner gives it a volume with the claim's UID.
    if (volume := kept["spec"]["volumeName"]) != f"pvc-{kept['metadata']['uid']}":
        raise BackupError(f"claim {name} is not the one that was created for the files on node {former.node}")
    status = {"allocatedResources": {SHARED_STORAGE: spec["capacity"]["storage"]}}
    change = {"metadata": {"uid": kept["metadata"]["uid"]}, "status": status}
    await work.client.patch(CLAIMS, name, change, namespace=namespace, subresource="status")
    await former.share(member.name, copy, volume)
    await former.activate(volume, copy)
    await former.drop(volume, copy)
    return name


async def tidy(work: Work, to_settle: Collection[str], to_clear: Collection[str]) -> None:
    """Settle the directories on some nodes, and delete those that are no longer needed."""
    for node in to_settle:
        if work.group.claims:
            await settle(work, node, work.group.records)
        elif node not in to_clear:
            await _release_name(work, node)
        if node in to_clear:
            await (_clear if work.group.claims else _clear_deleted)(work, node)


async def _release_name(work: Work, node: str) -> None:
    """
    Let Pods on a former node use a new claim with the name that a retained volume's claim had.

    A revoked term stops every Pod with that name. The term itself stays, because it says which writes may be missing.
    """
    (volume,), former = work.group.names, work.copies(node)
    if (listing := await listing_or_none(former, volume)) is not None and listing.role is not Role.REPLICA:
        await former.close(volume)  # it fails while a paused Pod has the files

    def without_name(record: Record) -> Record:
        terms = (replace(term, claim="") if term.node == node else term for term in record.terms)
        return replace(record, terms=tuple(terms))

    await work.records.change_each(work.group.records, without_name)


async def _clear(work: Work, node: str) -> None:
    def without_replica(record: Record) -> Record:
        """The replicas of claims that have only just got a common Pod may be on different nodes."""
        return replace(record, replica="" if record.replica == node else record.replica)

    await work.records.change_each(work.group.records, without_replica)
    for volume in work.group.names:
        await work.copies(node).delete_replica(volume)
    await work.copies(work.group.node).prune(work.group.names, prefix_for(work.group.node, node))
    await work.records.change_each(work.group.records, lambda record: _without(record, node))  # this ends the job


async def _clear_deleted(work: Work, node: str) -> None:
    """Delete what a node has of a deleted volume. Writes that were never copied stay, and its kubelet reports them."""
    (volume,), former = work.group.names, work.copies(node)
    if (stored := await get_or_none(work.client, VOLUMES, volume)) is not None:
        holder = stored["spec"].get("claimRef") or {}
        claim = holder and await get_or_none(work.client, CLAIMS, holder["name"], holder["namespace"])
        if not claim or STANDBY not in labels_of(claim):
            raise ChangedError
    if (listing := await listing_or_none(former, volume)) is not None and listing.role is not Role.REPLICA:
        await former.close(volume)
        copies = [name for name in listing.names if name.startswith(REPLICA_PREFIX)]
        if copy := await unchanged_copy(former, volume, copies):
            await former.demote(volume, copy)
    try:
        await former.delete_replica(volume)
    except BackupError as error:
        if error.reason is not Reason.EXISTING_DATA:
            raise
    await work.records.change_each(work.group.records, lambda record: _without(record, node))


def _without(record: Record, node: str) -> Record:
    return replace(
        record,
        replica="" if record.replica == node else record.replica,
        others=tuple(other for other in record.others if other != node),
        terms=tuple(term for term in record.terms if term.node != node),
    )
