"""Decides when an operation may take the data from another one or from its source, and what it waits for. Pure."""

from typing import NamedTuple

from cluster.data.safeguards import Safeguard
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from federation.api.records.operation import Operation, Stage, Type
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, Place
from federation.applications.decisions.availability import PROBE_TIME, describe_node
from federation.applications.operations.decider import Decider
from federation.applications.operations.table import Event, Outcome


class Revocation(NamedTuple):
    """The fields of an operation's status that the guard of the source's lease acts on."""

    is_decided: bool
    is_group_fenced: bool = False


class Contact(NamedTuple):
    """The fields of a waiting operation's status that say what is known about the source."""

    last_contact: str
    is_decided: bool


def may_cancel(own: Operation, state: DataState) -> bool:
    """
    Return whether the operation may cancel the one that has the data. None cancels a move.

    A failover cancels only one that is starting, and so does an operation on one namespace with that of a group.
    """
    if (owner := state.operation) is None or owner.uid == own.uid or owner.type == Type.MOVE:
        return False
    is_weaker = own.spec.type == Type.FAILOVER or (owner.namespace and not own.spec.group)
    return not (is_weaker and state.is_busy)


def contact_with_source(decider: Decider, verdict: Place | Outcome | Problem) -> Contact:
    """Return when the application was last known to run in the source. A declaration revokes a lost one's lease."""
    status, now = decider.operation.status, decider.situation.now
    contact = max(status.last_contact, decider.situation.contact(decider.state))
    has_answered = any(hold.reason == Reason.APPLICATION_ANSWERS for hold in status.holds)
    if has_answered and verdict not in status.holds and now - parse_time(status.start_time) > PROBE_TIME:
        contact = format_time(now)
    return Contact(contact, decider.operation.spec.type == Type.DECLARE and decider.is_source_gone)


def is_decided_immediately(decider: Decider, place: Place) -> bool:
    """Return whether the lease may be revoked before the target has the data, because no switch waits for its end."""
    is_certain = decider.operation.spec.force or (decider.waives(Safeguard.FENCING) and place.obstacle is None)
    return decider.operation.status.is_decided or is_certain


def revocation_while_stopping(decider: Decider) -> Revocation | None:
    """Return the revocation that stops the Pods which no order can, if the operation needs one and may have it."""
    status = decider.operation.status
    if status.dead_nodes and status.choice and decider.may_revoke_early(status.choice):
        return Revocation(decider.may_revoke)
    return Revocation(is_decided=True, is_group_fenced=True) if decider.must_be_fenced else None


def revocation_before_switch(decider: Decider) -> Revocation:
    """Return the revocation once the data of all parts is ready in the target."""
    return Revocation(decider.may_revoke, any(other.shows_group_down for other in decider.others))


def replicas_to_hold(decider: Decider) -> dict[str, str]:
    """Return the replicated volumes that the source could still promote, each with its dead node."""
    state, situation = decider.state, decider.situation
    source, is_staying = situation.source(state), decider.operation.spec.target == state.cluster
    if source is None or is_staying or state.cluster not in situation.reachable:
        return {}
    nodes = {claim: node.name for node in (*state.dead_nodes, *state.missing_nodes) for claim in node.claims}
    return {source.replicated[claim]: node for claim, node in nodes.items() if claim in source.replicated}


def instead_of_switch(decider: Decider) -> Outcome | None:
    """
    Return the end of an operation that has not ordered its switch yet.

    One that waits for a proof can be canceled, or no other operation could take its place and waive that.
    """
    if (outcome := decider.interruption()) and outcome.event == Event.FAILED:
        return outcome
    is_waiting = Stage.SWITCHING not in decider.operation.status.skipped and isinstance(decider.proof(), Problem)
    return Outcome(Event.UNNEEDED, "it was canceled") if is_waiting and decider.operation.is_canceled else None


def after_failed_handover(decider: Decider, why: str) -> Outcome:
    """End the operation, so that the application starts again, unless it continues without the last writes."""
    if not decider.may_give_up_writes:
        return Outcome(Event.FAILED, why)
    return Outcome(Event.ABANDONED, f"continuing without the last writes: {why}")


def without_source(decider: Decider) -> Outcome | None:
    """End a step whose source has changed. After a new dead node, going back to Waiting could repeat forever."""
    state, is_partial = decider.state, bool(decider.operation.status.dead_nodes)
    if outcome := decider.interruption():
        return outcome
    if decider.is_source_silent or (is_partial and decider.situation.is_whole(state)):
        return Outcome(Event.SOURCE_LOST)
    if is_partial or not state.stranded_claims:
        return None
    node = next(node for node in (*state.dead_nodes, *state.missing_nodes) if node.claims)
    return after_failed_handover(decider, f"{describe_node(node, state.cluster)}, so no last backup is possible")
