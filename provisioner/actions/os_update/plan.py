"""Plan an operating system update: which hosts are updated, in which order, and whether they reboot. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.actions.upgrade.plan import batches, gate_text
from provisioner.execution.actions import Action, ActionPlan, Difference, chain
from provisioner.operations.packages.model import Package


@dataclass(frozen=True, slots=True)
class OsState:
    """The pending updates of a host."""

    packages: tuple[Package, ...] = ()
    reboot_due: str = ""
    """Why the host must reboot; empty if it need not."""
    cordoned: bool = False
    """An interrupted run left the Node cordoned."""


def plan_os_update(
    spec: ClusterSpec, states: Mapping[str, OsState], *, reboot: bool, batch_percent: int = 20
) -> ActionPlan:
    """
    Args:
        spec: The cluster.
        states: The pending updates, by host name.
        reboot: Whether to drain and reboot hosts that require a reboot.
        batch_percent: Percentage of the workers that are updated concurrently. The first worker is updated alone.
    """
    actions: list[Action] = []
    before: tuple[str, ...] = ()
    for batch in batches(spec, batch_percent):
        ends: list[str] = []
        for host in batch:
            steps = _steps(host, states.get(host.name, OsState()), reboot=reboot)
            if not steps:
                continue
            if not actions:
                actions.append(Action("snapshot", "take a snapshot of etcd"))
                before = ("snapshot",)
            first, *rest = steps
            own = chain([Action(first.id, first.what, first.host, before, first.changes), *rest])
            actions += own
            ends.append(own[-1].id)
        before = tuple(ends) or before
    return ActionPlan("os-update", spec.name, tuple(actions))


def _steps(host: HostSpec, state: OsState, *, reboot: bool) -> list[Action]:
    name, steps = host.name, []
    if state.packages:
        changes = tuple(Difference(package.name, package.before, package.after) for package in state.packages)
        steps.append(Action(f"{name}/packages", "install packages", name, (), changes))
    may_reboot = reboot and bool(state.packages or state.reboot_due)
    if may_reboot:
        why = state.reboot_due or "if the packages require it"
        if host.has(Role.NODE):
            steps.append(Action(f"{name}/cordon", "cordon the Node", name))
            steps.append(Action(f"{name}/drain", "evict its Pods", name))
        steps.append(Action(f"{name}/reboot", f"reboot ({why})", name))
    if steps or state.cordoned:
        steps.append(Action(f"{name}/gate", f"check its health: {gate_text(host)}", name))
    if host.has(Role.NODE) and (may_reboot or state.cordoned):
        steps.append(Action(f"{name}/uncordon", "uncordon the Node", name))
    return steps
