"""
Plan a CA rotation: the remaining stages, and the order of hosts and etcd members in each. Pure.

Decision 0005 explains the stages and their effect on clients.
"""

from inventory.model import ClusterSpec, Role
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan, Difference
from provisioner.operation_record import CaRotation, Stage
from provisioner.phases.ca_generations import trusted
from provisioner.state import ClusterHome

VERB = "rotate-ca"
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


def plan_rotation(
    spec: ClusterSpec, progress: CaRotation, stages: tuple[Stage, ...], *, dead: bool = False
) -> ActionPlan:
    """
    Plan the actions for the given stages.

    Args:
        spec: The cluster.
        progress: The current state of the rotation.
        stages: The stages to run, from `stages_ahead` or `stage_before`.
        dead: Whether a CA has expired. TLS then fails until new certificates are signed, so earlier stages have no gate
    and all etcd members restart together.
    """
    actions: list[Action] = []
    before: tuple[str, ...] = ()
    now = progress.stage
    for stage in stages:
        blind = dead and stage is Stage.TRUST
        part = _stage(spec, now, stage, before, blind=blind)
        actions += part
        before, now = (part[-1].id,), stage
    return ActionPlan(VERB, spec.name, tuple(actions))


def _stage(spec: ClusterSpec, now: Stage, stage: Stage, before: tuple[str, ...], *, blind: bool) -> list[Action]:
    changes = (Difference("CAs", now.effect, stage.effect),) if now is not stage else ()
    actions = []
    if stage is Stage.RETIRE:
        actions.append(
            Action(f"{stage}/tokens", "check that no Pod still has a token signed with the old key", "", before)
        )
        before = (actions[-1].id,)
    actions.append(Action(f"{stage}/authorities", f"issue the certificates for stage {stage}", "", before, changes))
    actions.append(Action(f"{stage}/files", "write certificates on every host", "", (actions[-1].id,)))
    members = spec.with_role(Role.ETCD) if restarts_etcd(now, stage) else []
    if members and blind:
        actions.append(Action(f"{stage}/etcd", "restart every etcd member", "", (actions[-1].id,)))
        members = []
    for host in members:
        after = (actions[-1].id,)
        actions.append(Action(f"{stage}/etcd {host.name}", "restart the etcd member", host.name, after))
    description = "record the progress" if blind else f"wait until all components reach stage {stage}"
    actions.append(Action(f"{stage}/gate", description, "", (actions[-1].id,)))
    return actions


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
