"""Decides whether an application may be replaced by a backup, which loses the writes since then. Pure."""

from collections.abc import Iterable, Sequence
from enum import Enum

from cluster.data.safeguards import Proof
from federation.api.records.operation import Operation, Stage, Type
from federation.api.records.state import DataState
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.heartbeats import Silence


class Replacement(Enum):
    """Whether an operation is about to replace the data of the cluster that runs the application."""

    NONE = "None"
    SUSPECTED = "Suspected"
    """A node with its claims has missed a heartbeat, so the lease is left to those nodes that are alive."""
    CONSIDERED = "Considered"
    """A failover has not chosen a place to continue from, so the application is only probed."""
    AUTOMATIC = "Automatic"
    REQUESTED = "Requested"
    """A person asked for it, and accepts the loss, or another part of the same group is already fenced."""

    @property
    def is_decided(self) -> bool:
        return self in (Replacement.AUTOMATIC, Replacement.REQUESTED)


def replacement_of(state: DataState, operations: Iterable[Operation], silence: Silence) -> Replacement:
    if state.operation is None:
        replacement = Replacement.CONSIDERED if state.dead_nodes else Replacement.NONE
    else:
        owners = (operation for operation in operations if operation.uid == state.operation.uid)
        replacement = replacement_by(next(owners, None), state.cluster)
    is_late = silence.is_late and silence.origin == state.origin
    return Replacement.SUSPECTED if is_late and not replacement.is_decided else replacement


def replacement_by(operation: Operation | None, cluster: str) -> Replacement:
    """Return what the operation that has locked the data means for the cluster that has it."""
    if operation is not None and operation.spec.type == Type.MOVE:  # only its rollback replaces a running application
        is_given_up = operation.status.is_decided and cluster == operation.spec.target
        return Replacement.REQUESTED if is_given_up else Replacement.NONE
    if operation is None or cluster == (operation.status.target or operation.spec.target):
        return Replacement.NONE
    is_decided = operation.status.is_decided or operation.status.stage == Stage.SWITCHING
    match operation.spec.type:
        case Type.FAILOVER if is_decided and operation.status.is_group_fenced:
            return Replacement.REQUESTED
        case Type.FAILOVER:
            return Replacement.AUTOMATIC if is_decided else Replacement.CONSIDERED
        case Type.RESTORE | Type.DECLARE if is_decided:
            return Replacement.REQUESTED
        case _:
            return Replacement.NONE


def why_not_restore(evidence: Evidence, replacement: Replacement) -> str:
    """Return why a standby must not begin to restore a backup yet, or an empty string."""
    return "" if replacement is Replacement.REQUESTED else evidence.maintenance or evidence.answers


def why_not_switch(evidence: Evidence, replacement: Replacement) -> str:
    """Return why the application must not start in the standby yet, or an empty string."""
    if replacement is Replacement.REQUESTED:
        return evidence.not_fenced
    return why_not_restore(evidence, replacement) or evidence.not_fenced or evidence.cannot_fence


def proof_of_rollback(evidence: Sequence[Evidence], *, may_run: bool) -> Proof | None:
    """Return why a move may start its source again, or None while the lease of a target that `may_run` lasts."""
    if not may_run:
        return Proof.STOPPED
    if any(why_not_switch(each, Replacement.REQUESTED) for each in evidence):
        return None
    is_fenced = all(each.has_lease_ended and not each.cannot_fence for each in evidence)
    return Proof.LEASE_ENDED if is_fenced else Proof.WAIVED
