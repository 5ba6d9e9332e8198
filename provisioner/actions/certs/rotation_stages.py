"""
The remaining stages of a CA rotation. Pure.

Decision 0005 explains the stages and their effect on clients.
"""

from provisioner.errors import InventoryError
from provisioner.operation_record import CaRotation, Stage
from provisioner.phases.ca_generations import trusted
from provisioner.state import ClusterHome

ORDER = (Stage.START, Stage.TRUST, Stage.SIGN, Stage.DROP, Stage.RETIRE)


def stages_ahead(progress: CaRotation, until: Stage | None, *, dead: bool = False) -> tuple[Stage, ...]:
    """
    Return the remaining stages, including one that is in progress.

    Args:
        progress: The current state of the rotation.
        until: The last stage to run. None runs to DROP, or from DROP to RETIRE. TRUST after DROP starts a new rotation.
        dead: Whether a CA has expired. If so, a new rotation starts from DROP.

    Raises:
        InventoryError: The rotation is already past `until`.
    """
    if progress == CaRotation(Stage.DROP) and (until is Stage.TRUST or (dead and until is None)):
        return (Stage.TRUST,) if until else (Stage.TRUST, Stage.SIGN, Stage.DROP)
    at = ORDER.index(progress.stage)
    begun = progress.stage is Stage.RETIRE or (progress.stage is not Stage.START and not progress.whole)
    first = at if begun else at + 1
    wanted = until or (Stage.RETIRE if progress.stage in (Stage.DROP, Stage.RETIRE) and first > 3 else Stage.DROP)
    last = ORDER.index(wanted)
    if last < at:
        raise InventoryError(
            f"the rotation is past stage {wanted}",
            why=f"it is at stage {progress.stage}",
            next_step="Resume without --stage, or roll back one stage with --rollback.",
        )
    return ORDER[first : last + 1]


def starts_new_rotation(progress: CaRotation, stages: tuple[Stage, ...]) -> bool:
    """Return whether these stages start a new rotation instead of continuing the current one."""
    return progress.stage is Stage.DROP and stages[:1] == (Stage.TRUST,)


def stage_before(progress: CaRotation) -> Stage:
    """
    Return the target of `--rollback`: the previous stage, or the target of an interrupted rollback.

    Raises:
        InventoryError: There is nothing to roll back to.
    """
    if progress.back and not progress.whole:
        return progress.stage
    if progress.stage is Stage.START:
        raise InventoryError(
            "no CA rotation is in progress",
            why="only the current CAs exist",
            next_step="Check `provision certs status`.",
        )
    if progress.stage is Stage.RETIRE:
        raise InventoryError(
            "the rotation can no longer be rolled back",
            why="the old CAs and key are being retired",
            next_step="Finish it with `provision certs rotate-ca`. A new rotation can then replace the CAs again.",
        )
    return ORDER[ORDER.index(progress.stage) - 1]


def restarts_etcd(now: Stage, stage: Stage) -> bool:
    """Return whether etcd must restart. It reads certificates on every handshake, but trusted CAs only at startup."""
    # An interrupted stage may have reached any host. Members that are up to date are not restarted.
    return now is stage or trusted(now) != trusted(stage)


def describe_rotation(progress: CaRotation, home: ClusterHome) -> str:
    """Describe the state of the rotation and the next step."""
    if progress == CaRotation():
        return "One generation of CAs is in use; no rotation is in progress."
    summary = progress.summary(home)
    return f"{summary[0].upper()}{summary[1:]}: {progress.next_step(progress.resume_command(home))}."
