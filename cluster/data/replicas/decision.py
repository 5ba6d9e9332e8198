"""Decide the next records, the next action and the condition of a group of replicated volumes. Pure."""

import dataclasses
from dataclasses import dataclass
from enum import StrEnum

from msgspec.structs import replace

from cluster.api.storage.replicas import OUTDATED, Outcome, Reason, Record, Term
from cluster.data.copies.updates import NODE_WAIT
from cluster.data.replicas import arrival, promotion
from cluster.data.replicas.condition import FILES, IMAGES, is_source_broken, last_failure, survival
from cluster.data.replicas.facts import Facts
from cluster.data.replicas.groups import Group, Member
from cluster.data.replicas.loss_notes import loss_of
from cluster.data.replicas.placement import choose_target
from cluster.data.safeguards import Proof, Safeguard
from cluster.machinery.objects import key_of
from cluster.machinery.timestamps import format_time
from cluster.shell_quoting import shell_command

_FORGET_SECONDS = 1.5 * NODE_WAIT.total_seconds()
"""A machine whose Node was deleted has killed its paused Pods by then, so it no longer needs its revoked term."""


class Action(StrEnum):
    WAIT = "wait"
    COPY = "copy"
    SWITCH = "switch"
    """Hand the volumes over from a node that responds, with all writes."""
    PROMOTE = "promote"
    ACTIVATE = "activate"
    """Continue from the copy that the group's own node has instead of the files."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    records: dict[str, Record]
    """They must be stored before the action begins."""
    action: Action = Action.WAIT
    target: str = ""
    proof: Proof | None = None
    """That on which a promotion relies."""
    condition: tuple[Reason, str] | None = None
    to_survey: tuple[str, ...] = ()
    """The nodes that are asked which files they have."""
    goes_back: bool = False
    """The Pods must leave the node, because they cannot start there."""
    to_settle: tuple[str, ...] = ()
    """The nodes whose directories become replicas."""
    to_clear: tuple[str, ...] = ()
    """Those of them whose directories are deleted then."""
    rejects_request: bool = False
    """A person has asked to give up a node that responds, and whose volumes are fine or have no reachable replica."""


def decide(group: Group, facts: Facts) -> Decision:
    records = {member.name: _refreshed(member, group, facts) for member in group.members}
    if records != group.records:
        return Decision(records=records)
    if not group.claims:
        return _without_claim(group, facts)
    facts = _with_pinned_pods(group, facts)
    host, why_lost = facts.node(group.node), promotion.why_lost(group, facts)
    is_requested = bool(promotion.waived(group, facts))
    is_healthy = host.has_answered and not is_source_broken(group, facts)
    has_replica = bool(group.replica) and facts.node(group.replica).is_reachable
    # Such a request must not hold up a new replica, or take effect days later, when the old one returns.
    is_pointless = host.has_answered and not has_replica and FILES not in facts.errors
    lacks_all_files = FILES in facts.errors and not promotion.has_replica(group, facts)
    if why_lost or group.is_revoked or lacks_all_files or (is_requested and not (is_healthy or is_pointless)):
        decision = _without_source(group, facts, why_lost)
    else:
        decision = _with_source(group, facts, rejects_request=is_requested)
    may_have_copy = FILES in facts.errors and host.has_answered and not (why_lost or group.is_revoked)
    return _with_own_copy(group, facts, decision) if may_have_copy else decision


def _with_own_copy(group: Group, facts: Facts, decision: Decision) -> Decision:
    """
    Offer the copy that the group's own node has instead of the files. No ready node has a later one.

    A restore of etcd has then taken the record back to the time before a switch, and the other node is missing. The
    record does not say which one that is, so only a person can know that it is lost.
    """
    to_survey = (group.node, *decision.to_survey)
    if (own := facts.holdings.get(group.node)) is None:
        return dataclasses.replace(decision, to_survey=to_survey)
    needed = {Safeguard.LOSS_LIMIT, Safeguard.FENCING}
    what = f"Node {group.node} has only a copy from {format_time(own.time)}."
    if needed <= promotion.waived(group, facts):
        action, condition = Action.ACTIVATE, (Reason.PROMOTING, f"{what} The claim continues from it.")
    else:
        why = (
            "The files have moved to another node since the snapshot that etcd was restored from. Bring that node back."
        )
        how = f"If it is lost, switch it off, and then run `{promotion.request_command(group, needed)}`."
        action, condition = Action.COPY, (Reason.WAITING_FOR_NODE, f"{what} {why} {how}")
    return Decision(
        records=group.records, action=action, target=group.replica, condition=condition, to_survey=to_survey
    )


def _with_pinned_pods(group: Group, facts: Facts) -> Facts:
    """Return the facts in which Pods that keep returning to another node can run only there."""
    nodes = {pod["spec"].get("nodeName") for pod in group.pods}.intersection(facts.pinned) - {group.node}
    if not nodes:
        return facts
    why = f"their controller creates them on node {min(nodes)}"
    return dataclasses.replace(facts, obstacle=lambda node: facts.obstacle(node) if nodes == {node} else why)


def _refreshed(member: Member, group: Group, facts: Facts) -> Record:
    """Return the record with what has changed among the Pods, the claims and the nodes."""
    record, host = member.record, facts.node(group.node)
    can_write = host.has_answered and not promotion.why_lost(group, facts)

    def is_forgotten(name: str) -> bool:
        if name == record.replica and member.volume is not None and not can_write:
            return False  # it may join again with the only files that are left
        node = facts.node(name)
        return not node.exists and (name not in group.given_up or node.unusable >= _FORGET_SECONDS)

    gone = set(filter(is_forgotten, record.others))
    record = replace(
        record,
        replica="" if record.replica in gone else record.replica,
        others=tuple(node for node in record.others if node not in gone),
        partners=tuple(name for name in group.names if name != member.name),
        terms=tuple(term for term in record.terms if term.node not in gone),
        is_held=record.is_held and not (can_write and host.is_ready),
    )
    if (term := record.term) is None:
        return record
    if term.is_revoked and not (can_write and host.is_ready and not promotion.waived(group, facts)):
        return record
    if term.is_revoked or member.claim is None or key_of(member.claim) != (term.namespace, term.claim):
        return record.with_term(None)
    return record.with_term(replace(term, is_enforced=term.name in host.enforced)) if host.exists else record


def _without_claim(group: Group, facts: Facts) -> Decision:
    """A deleted volume may have had the policy Retain, so its replica stays until the volume's node responds."""
    host, is_deleted = facts.node(group.node), group.members[0].volume is None
    if not is_deleted or (host.exists and not host.has_answered):
        return _keep_replica(group, facts)
    if not host.exists and group.replica:
        return _forget_replica(group)
    nodes = tuple(node for node in group.others if facts.node(node).has_answered)
    return Decision(records=group.records, to_settle=nodes, to_clear=nodes)


def _keep_replica(group: Group, facts: Facts) -> Decision:
    """Delete nothing, and only settle the nodes that have returned after a promotion."""
    named = (term.node for term in group.members[0].record.terms if term.claim)
    nodes = tuple(node for node in named if node in group.given_up and facts.node(node).has_answered)
    return Decision(records=group.records, to_settle=nodes)


def _forget_replica(group: Group) -> Decision:
    """The replica may have the only files that are left. Its kubelet then reports them as an unknown volume."""
    member, others = group.members[0], tuple(node for node in group.others if node != group.replica)
    return Decision(records={member.name: replace(member.record, replica="", others=others)})


def _without_source(group: Group, facts: Facts, why_lost: str) -> Decision:
    host, successor = facts.node(group.node), promotion.successor_of(group, facts)
    lacks_files = "lacks the files. Check that its disk is mounted" if FILES in facts.errors else ""
    what = f"Node {host.name} {why_lost or lacks_files or 'is to be given up'}."
    others = () if promotion.has_replica(group, facts) else group.others
    to_survey = tuple(node for node in others if facts.node(node).has_answered)
    if why := promotion.why_not_promote(group, facts, is_lost=bool(why_lost)):
        # The copies may succeed again, and they find files that have returned.
        keeps_copying = not group.is_revoked and (host.has_answered or not why_lost)
        return Decision(
            records=group.records,
            action=Action.COPY if keeps_copying else Action.WAIT,
            target=group.replica,
            condition=(Reason.WAITING_FOR_NODE, f"{what} {why}"),
            to_survey=to_survey,
        )
    message = f"{what} Node {successor} takes its place.{last_failure(facts) if group.is_revoked else ''}"
    return Decision(
        records=group.records,
        action=Action.PROMOTE,
        target=successor,
        proof=promotion.proof_for(group, facts, successor),
        condition=(Reason.PROMOTING, message),
        to_survey=to_survey,
    )


def _with_source(group: Group, facts: Facts, *, rejects_request: bool) -> Decision:
    host, nodes = facts.node(group.node), {pod["spec"].get("nodeName") or "" for pod in group.pods}
    is_current = facts.complete_until is not None and facts.now - facts.complete_until <= OUTDATED
    is_leaving = host.is_cordoned or host.is_shutting_down
    is_needed_elsewhere = "" in nodes or not nodes.isdisjoint(facts.pinned)
    must_leave = host.name not in nodes and (bool(facts.obstacle(host.name)) if is_needed_elsewhere else is_leaving)
    target = choose_target(group, facts, is_urgent=is_leaving or must_leave)
    records = {member.name: _for_target(member, group, facts, target) for member in group.members}
    is_ready = bool(target) and target == group.replica and facts.node(target).is_usable
    can_switch = is_ready and host.is_reachable and FILES not in facts.errors
    failure = arrival.failure_to_start(group, facts)
    goes_back = bool(failure or arrival.is_going_back(group, facts)) and can_switch and is_current
    goes_back = goes_back and IMAGES not in facts.errors and host.name not in facts.pinned
    if (must_leave or goes_back) and can_switch and not facts.obstacle(target):
        cause = f"The Pods cannot start on node {host.name}. " if goes_back else ""
        message = f"{cause}Node {host.name} is handing the files over to node {target}.{last_failure(facts)}"
        return Decision(
            records=records,
            action=Action.COPY if host.name in nodes else Action.SWITCH,
            target=target,
            condition=(Reason.SWITCHING, message),
            goes_back=goes_back,
        )
    condition = survival(group, facts, target)
    if failure and group.replica and facts.node(group.replica).is_cordoned:
        command = shell_command("kubectl", "uncordon", group.replica)
        condition = Reason.SWITCHING, f"{failure} To let the files go back to node {group.replica}, run `{command}`."
    spares = [node for node in group.others if node not in (target, group.replica) and facts.node(node).has_answered]
    spares = [node for node in spares if not facts.node(node).disk_failure]
    to_clear = tuple(node for node in spares if (is_ready and is_current) or node in facts.refusals)
    return Decision(
        records=records,
        action=Action.COPY if host.is_reachable else Action.WAIT,
        target=target,
        condition=condition,
        to_settle=tuple(node for node in spares if node in to_clear or node in group.given_up) * host.has_answered,
        to_clear=to_clear * host.has_answered,
        rejects_request=rejects_request,
    )


def _for_target(member: Member, group: Group, facts: Facts, target: str) -> Record:
    """
    Return the record with the target, and with a term for as long as the replica could be promoted.

    Without a term, the Pods need no lease. So the loss of the replica's node and of the API together pauses nothing.
    """
    record, host = member.record, facts.node(group.node)
    if target and target not in record.others:
        record = replace(record, others=(*record.others, target))
    witness = facts.node(group.replica) if group.replica else None
    if not host.has_answered or member.claim is None:  # a node that has just died must keep its term
        return record
    if witness is None or not witness.is_up or witness.is_needed_by_api or host.is_needed_by_api:
        return record.with_term(None)
    if record.term is not None and (record.term.witness, record.term.address) == (witness.name, witness.address):
        return record
    (namespace, claim), name = key_of(member.claim), f"{facts.new_term}{group.names.index(member.name)}"
    return record.with_term(
        Term(name=name, namespace=namespace, claim=claim, node=host.name, witness=witness.name, address=witness.address)
    )


def handed_over(record: Record, target: str) -> Record:
    """Return the record after a switch. The former node has all files, so it is the replica."""
    others = (record.node, *(node for node in record.others if node != target))
    moved = replace(record.with_term(None), node=target, replica=record.node, others=others)
    return replace(moved, is_held=False, revision=record.revision + 1)


def promoted(record: Record, target: str, complete_until: str) -> Record:
    """Return the record after a promotion. The former node keeps its revoked term, and the target loses its own."""
    terms = tuple(
        replace(term, witness=target, complete_until=complete_until) if term is record.term else term
        for term in record.terms
        if term.node != target
    )
    regained = {loss_of(term) for term in record.terms if term.node == target} - {each.loss for each in record.outcomes}
    outcomes = (*record.outcomes, *(Outcome(loss=loss) for loss in regained))
    return replace(handed_over(record, target), replica="", terms=terms, outcomes=outcomes)


def describe_move(before: Record, after: Record) -> tuple[str, str, str] | None:
    """Return the type, the reason and the message of the Event for a change of a record, if the files have moved."""
    if before.node == after.node:
        return None
    if loss := loss_of(next((term for term in after.terms if term.node == before.node), None)):
        return "Warning", "ReplicaPromoted", loss
    if after.replica == before.node:
        return "Normal", "Switched", f"The files have moved from node {before.node} to {after.node}, with all writes."
    return "Warning", "FilesFound", f"The current files are on node {after.node}."
