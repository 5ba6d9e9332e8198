"""Decides when an operation may revoke the lease of its source, and when it stops waiting for the last writes. Pure."""

from typing import NamedTuple

from federation.failover.choice.availability import describe_node
from federation.failover.operations.decider import Decider
from federation.failover.operations.table import Event, Outcome


class Revocation(NamedTuple):
    """The fields of an operation's status that the guard of the source's lease acts on."""

    is_decided: bool
    is_group_fenced: bool = False


def revocation_while_stopping(decider: Decider) -> Revocation | None:
    """Return the revocation that stops the Pods which no order can, if the operation needs one and may have it."""
    status = decider.operation.status
    if status.dead_nodes and status.choice and decider.may_revoke_early(status.choice):
        return Revocation(decider.may_revoke)
    return Revocation(is_decided=True, is_group_fenced=True) if decider.must_be_fenced else None


def revocation_before_switch(decider: Decider) -> Revocation:
    """Return the revocation once the data of all parts is ready in the target."""
    return Revocation(decider.may_revoke, any(other.shows_group_down for other in decider.others))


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
