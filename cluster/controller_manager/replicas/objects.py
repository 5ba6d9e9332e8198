"""Make the PersistentVolumes, Pods and claims of a group follow its records. Requests raise BackupError or ApiError."""

import datetime as dt
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.resources import PODS
from cluster.api.storage.replicas import (
    CONDITION,
    DISCARD_WRITES,
    GIVE_UP_NODE,
    MISSING_WRITES,
    REPLICATED,
    WAIVE,
    Outcome,
    Reason,
    Record,
    survival_of,
)
from cluster.client.rest import delete_by_uid
from cluster.controller_manager.pod_disruption import force_delete
from cluster.controller_manager.pods import condition
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.kinds import CLAIMS
from cluster.data.replicas.arrival import volume_change
from cluster.data.replicas.decision import Decision
from cluster.data.replicas.evictions import are_writes_copied, must_stay
from cluster.data.replicas.facts import Facts
from cluster.data.replicas.groups import Group
from cluster.data.replicas.loss_notes import final_outcomes, next_note
from cluster.data.replicas.promotion import waiver_of
from cluster.data.replicas.work import Work
from cluster.data.safeguards import Safeguard
from cluster.machinery.objects import Key, Object, annotations_of, controller_of, is_being_deleted, key_of, name_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.wording import printable

_REPORT_INTERVAL = dt.timedelta(seconds=15)
"""How often the time of a replica is written. A new leader knows nothing more recent."""
_MAX_MESSAGE = 1024
_GIVEN_UP = "DeletionByVolumeReplicas"
_AGE = " At the last check, the replica"


class Deletion(NamedTuple):
    pod: Object
    has_stopped: bool
    """Its node is known to have stopped it."""
    warning: str = ""


class Corrections(NamedTuple):
    volumes: Mapping[str, Object]
    """The patches of the PersistentVolumes."""
    pods: tuple[Deletion, ...]
    annotations: tuple[tuple[Key, str, str | None], ...]


def corrections_for(group: Group, facts: Facts, decision: Decision) -> Corrections:
    """Return how the group's volumes, Pods and claims differ from its records. Pure."""
    volumes = {
        each.name: volume_change(each.volume, group, facts, goes_back=decision.goes_back)
        for each in group.members
        if each.volume and facts.node(group.node).exists
    }
    return Corrections(
        {name: change for name, change in volumes.items() if change is not None},
        tuple(_deletions(group, facts, decision)),
        tuple(_annotations(group, facts, rejects_request=decision.rejects_request)),
    )


def _deletions(group: Group, facts: Facts, decision: Decision) -> Iterator[Deletion]:
    """Yield the Pods that cannot use the volumes where they are, and the evicted ones that need not stay."""
    for pod in group.pods:
        node, is_ending = pod["spec"].get("nodeName"), is_being_deleted(pod)
        if not node or (node == group.node and not decision.goes_back) or (node in facts.pinned and not is_ending):
            continue
        if node in group.given_up and pod["metadata"].get("deletionGracePeriodSeconds") != 0:
            yield Deletion(pod, has_stopped=True)
        elif controller_of(pod) and not is_ending:
            yield Deletion(pod, has_stopped=False)
    for pod in group.evicted:
        if not must_stay(pod, group, facts, decision):
            is_at_risk = not are_writes_copied(pod, group, facts) and bool(group.claims)
            warning = f"Only node {group.node} has the last writes of Pod {name_of(pod)}. Do not switch it off yet."
            yield Deletion(pod, has_stopped=True, warning=warning if is_at_risk else "")


def _annotations(group: Group, facts: Facts, *, rejects_request: bool) -> Iterator[tuple[Key, str, str | None]]:
    """A person can remove the note about missing writes once their node has left the cluster."""
    for name, claim in group.claims.items():
        present = annotations_of(claim)
        if GIVE_UP_NODE in present and (rejects_request or present[GIVE_UP_NODE] != group.node):
            yield key_of(claim), GIVE_UP_NODE, None
        if WAIVE in present and (rejects_request or not waiver_of(claim, group.node)):
            yield key_of(claim), WAIVE, None
        if DISCARD_WRITES in present and group.others == [group.replica]:
            yield key_of(claim), DISCARD_WRITES, None
        record, before = group.records[name], present.get(MISSING_WRITES, "")
        terms = (term for term in record.terms if facts.node(term.node).exists or term.name not in facts.stated)
        note = next_note(before, terms, record.outcomes)
        # Before a record loses an outcome, a conditional write proves that the cached claim is current.
        if note.split() != before.split() or final_outcomes(record):
            yield key_of(claim), MISSING_WRITES, note or None


async def correct(work: Work, corrections: Corrections) -> None:
    """The volumes move first, so that the successors of the Pods are scheduled beside them."""
    client, group = work.client, work.group
    for name, change in corrections.volumes.items():
        # The version rules out that a request which is late undoes a later switch.
        volume = next(member.volume for member in group.members if member.name == name) or {}
        metadata = {"resourceVersion": volume["metadata"]["resourceVersion"], "labels": {REPLICATED: "true"}}
        await client.patch(VOLUMES, name, change | {"metadata": change["metadata"] | metadata})
    await _delete_pods(work, corrections.pods)
    for key, name, value in corrections.annotations:
        seen = next(each for each in group.claims.values() if key_of(each) == key)
        before, metadata = annotations_of(seen), {"annotations": {name: value}}
        if name == MISSING_WRITES:  # the text continues the one that was read
            metadata["resourceVersion"] = seen["metadata"]["resourceVersion"]
        claim = await client.patch(CLAIMS, key.name, {"metadata": metadata}, namespace=key.namespace)
        if name in (GIVE_UP_NODE, WAIVE) and before[name].partition(":")[0] not in group.given_up:
            message = f"The claim ignores {name}, because {_why_rejected(group, seen, name)}."
            work.events.record(claim, "Warning", "RequestRejected", message)
    if written := {name: outcomes for name in group.claims if (outcomes := final_outcomes(group.records[name]))}:
        await work.records.change(written, lambda stored: _without_outcomes(stored, written))


async def _delete_pods(work: Work, deletions: Iterable[Deletion]) -> None:
    """Delete the Pods, and count each node once from which a running Pod had to go."""
    counted = set[str]()
    for pod, has_stopped, warning in deletions:
        try:
            if has_stopped:  # a Job keeps its Pod, and may not replace it, until its phase says that it has ended
                await force_delete(work.client, pod, _GIVEN_UP, f"Its volumes have moved to node {work.group.node}")
            else:
                await delete_by_uid(work.client, PODS, pod)
        except (NotFound, Conflict):
            continue
        if warning:
            work.report("Warning", "LastWritesNotCopied", warning)
        if (node := pod["spec"]["nodeName"]) not in counted and not is_being_deleted(pod):
            counted.add(node)
            for progress in work.progress.values():
                progress.deletions[node] += 1


def _why_rejected(group: Group, claim: Object, annotation: str) -> str:
    if annotation == WAIVE and not waiver_of(claim, group.node):
        return f"its value is not {group.node}: with some of {','.join(each.option for each in Safeguard)}"
    if not group.replica:
        return "no other node has a complete copy"
    return f"its files are on node {group.node}, which responds. To move them without a loss, drain that node"


def _without_outcomes(records: Mapping[str, Record], written: Mapping[str, list[Outcome]]) -> dict[str, Record]:
    return {
        name: replace(record, outcomes=tuple(each for each in record.outcomes if each not in written[name]))
        for name, record in records.items()
    }


def next_condition(
    claim: Object, reason: Reason, message: str, complete_until: dt.datetime | None, now: dt.datetime
) -> Object | None:
    """Return the claim's new condition, unless the present one is close enough. Pure."""
    message, known = printable(message)[:_MAX_MESSAGE], survival_of(claim)
    if known is not None and (known.reason, known.message.partition(_AGE)[0]) == (reason, message):
        if known.complete_until is None or complete_until is None:
            if known.complete_until == complete_until:
                return None
        elif abs(complete_until - known.complete_until) < _REPORT_INTERVAL:
            return None
    status, before = "True" if reason is Reason.REPLICATED else "False", condition(claim, CONDITION) or {}
    if complete_until is not None:
        # Any other condition may stay for hours without a new copy, and its age would then be wrong.
        age = f" was {max(0, round((now - complete_until).total_seconds()))} s old, and" * (status == "True")
        message += f"{_AGE}{age} had all writes until {format_time(complete_until)}."
    return {
        "type": CONDITION,
        "status": status,
        "reason": reason,
        "message": message,
        "lastProbeTime": complete_until and format_time(complete_until),
        "lastTransitionTime": before["lastTransitionTime"] if before.get("status") == status else format_time(now),
    }


async def write_conditions(work: Work, conditions: dict[str, Object]) -> None:
    for volume, entry in conditions.items():
        namespace, name = key_of(claim := work.group.claims[volume])
        change = {"metadata": {"uid": claim["metadata"]["uid"]}, "status": {"conditions": [entry]}}
        await work.client.patch(CLAIMS, name, change, namespace=namespace, patch_type="strategic", subresource="status")
