"""Decide the next records, the next action and the condition of a group of replicated volumes. Pure."""

from dataclasses import dataclass
from enum import StrEnum

from msgspec.structs import replace

from cluster.api.storage.replicas import OUTDATED, Reason, Record, Term
from cluster.data.copies.updates import NODE_WAIT
from cluster.data.replicas import promotion
from cluster.data.replicas.condition import FILES, is_source_broken, last_failure, survival
from cluster.data.replicas.facts import LEASE_WAIT, Facts, silence_of
from cluster.data.replicas.groups import Group, Member
from cluster.data.replicas.placement import choose_target
from cluster.machinery.objects import key_of

_FORGET_SECONDS = 1.5 * NODE_WAIT.total_seconds()
"""A machine whose Node was deleted has killed its paused Pods by then, so it no longer needs its revoked term."""


class Action(StrEnum):
    WAIT = "wait"
    COPY = "copy"
    SWITCH = "switch"
    """Hand the volumes over from a node that responds, with all writes."""
    PROMOTE = "promote"


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    records: dict[str, Record]
    """They must be stored before the action begins."""
    action: Action = Action.WAIT
    target: str = ""
    condition: tuple[Reason, str] | None = None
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
    host, silence = facts.node(group.node), silence_of(group, facts)
    is_current = facts.complete_until is not None and facts.now - facts.complete_until <= OUTDATED
    is_requested = promotion.is_requested(group)
    is_healthy = host.has_answered and not is_source_broken(group, facts) and not promotion.is_begun(group)
    is_lost = not host.has_answered and (
        silence >= LEASE_WAIT or promotion.is_begun(group) or promotion.is_known_off(group, facts)
    )
    has_replica = bool(group.replica) and (facts.node(group.replica).is_reachable or FILES in facts.errors)
    # Such a request must not hold up a new replica, or take effect days later, when the old one returns.
    is_pointless = host.has_answered and not has_replica
    if is_lost or (is_requested and not (is_healthy or is_pointless)):
        return _without_source(group, facts, silence, is_lost=is_lost)
    return _with_source(group, facts, is_current=is_current, rejects_request=is_requested)


def _refreshed(member: Member, group: Group, facts: Facts) -> Record:
    """Return the record with what has changed among the Pods, the claims and the nodes."""
    record, host = member.record, facts.node(group.node)

    def is_forgotten(name: str) -> bool:
        if name == record.replica and member.volume is not None and not host.has_answered:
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
        is_held=record.is_held and not host.has_answered,
    )
    if (term := record.term) is None:
        return record
    if term.is_revoked and not (host.has_answered and not promotion.is_requested(group)):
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


def _without_source(group: Group, facts: Facts, silence: float, *, is_lost: bool) -> Decision:
    what = f"Node {group.node} {'does not respond' if is_lost else 'is to be given up'}."
    if why := promotion.why_not_promote(group, facts, silence):
        # A request that cannot be met must not stop the copies, which may succeed again.
        action = Action.COPY if group.replica and not is_lost and not promotion.is_begun(group) else Action.WAIT
        condition = Reason.WAITING_FOR_NODE, f"{what} {why}"
        return Decision(records=group.records, action=action, target=group.replica, condition=condition)
    message = f"{what} The replica on node {group.replica} takes its place."
    message += last_failure(facts) if promotion.is_begun(group) else ""
    return Decision(
        records=group.records, action=Action.PROMOTE, target=group.replica, condition=(Reason.PROMOTING, message)
    )


def _with_source(group: Group, facts: Facts, *, is_current: bool, rejects_request: bool) -> Decision:
    host, nodes = facts.node(group.node), {pod["spec"].get("nodeName") or "" for pod in group.pods}
    is_leaving = host.is_cordoned or host.is_shutting_down
    must_leave = host.name not in nodes and (bool(facts.obstacle(host.name)) if "" in nodes else is_leaving)
    target = choose_target(group, facts, is_urgent=is_leaving or must_leave)
    records = {member.name: _for_target(member, group, facts, target) for member in group.members}
    is_ready = bool(target) and target == group.replica and facts.node(target).is_usable
    if must_leave and is_ready and host.is_reachable and FILES not in facts.errors and not facts.obstacle(target):
        message = f"Node {host.name} is handing the files over to node {target}.{last_failure(facts)}"
        condition = Reason.SWITCHING, message
        return Decision(records=records, action=Action.SWITCH, target=target, condition=condition)
    spares = [node for node in group.others if node not in (target, group.replica) and facts.node(node).has_answered]
    to_clear = tuple(node for node in spares if (is_ready and is_current) or node in facts.refusals)
    return Decision(
        records=records,
        action=Action.COPY if host.is_reachable else Action.WAIT,
        target=target,
        condition=survival(group, facts, target),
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
    if witness is None or not witness.is_usable or witness.is_needed_by_api or host.is_needed_by_api:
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
    """Return the record after a promotion. The former node keeps its revoked term."""
    terms = tuple(
        replace(term, complete_until=complete_until) if term is record.term else term for term in record.terms
    )
    return replace(handed_over(record, target), replica="", terms=terms)
