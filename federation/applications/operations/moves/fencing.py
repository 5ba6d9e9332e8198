"""Fences the target of a move, so that a rollback leaves one writer even if the target cannot be seen to stop."""

from cluster.data.leases.timers import STANDARD
from cluster.data.safeguards import Proof
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Key
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.gate import Replacement, proof_of_rollback, why_not_switch
from federation.applications.operations.moves.state import MoveState
from federation.migration.promote import Refused


def _evidence(state: MoveState) -> list[Evidence]:
    """Return what is known about each application whose data the target has. No other one has started there."""
    environment = state.context.environment
    schedules = (Key(state.request.namespace, name) for name in state.record.templates.schedules)
    return [
        environment.evidence(key)
        for key in schedules
        if (data := environment.data(key)) is not None and data.cluster == state.target.name
    ]


async def prove_target_stopped(state: MoveState) -> Proof:
    """Return why a rollback may start the source. After a change of the leader, it waits for the lease again."""
    while (proof := proof_of_rollback(_evidence(state), may_run=state.context.operation.status.is_decided)) is None:
        await wait_for_end_of_lease(state)
    return proof


async def wait_for_end_of_lease(state: MoveState) -> None:
    """Wait at the gate of a requested restore. The operation must be decided. Raises Refused or BackupError."""
    target = state.target.name

    async def obstacle() -> str:
        for evidence in _evidence(state):
            if evidence.cannot_revoke:
                field = "spec.fencing of the ProtectedApplication, or failover.data.fencing of your own policy,"
                remedy = f"make sure that it has stopped in {target}, and set {field} to false"
                raise Refused(f"{evidence.cannot_revoke}; to continue without the bucket, {remedy}")
            if why := why_not_switch(evidence, Replacement.REQUESTED):
                return why
        return ""

    if has_lease := bool(await obstacle()):
        await state.report(f"Revoking the lease of {target}, and waiting for its end.")
        await wait_until(obstacle, max(state.seconds, 3 * STANDARD.wait))
    why = next((evidence.cannot_fence for evidence in _evidence(state) if evidence.cannot_fence), "")
    if why or not has_lease:
        await state.report(f"Warning: the application may still run in {target}{': ' * bool(why)}{why}.")
