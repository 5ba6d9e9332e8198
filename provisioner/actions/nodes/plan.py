"""Plan and validate adding and removing hosts. Pure."""

from collections.abc import Collection, Mapping, Sequence

from inventory.model import ClusterSpec, HostSpec, Role
from inventory.topology import with_changes
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan, Difference
from provisioner.operations.node_taints import taint_actions

PREPARING = (
    ("machine", "create the machine or connect to the host", ()),
    ("fit", "run the preflight checks", ("machine",)),
    ("certificates", "issue its certificates", ()),
    ("release", "unpack the release", ("fit",)),
    ("files", "write its files", ("certificates", "release")),
    ("runtime", "start the container runtime", ("files",)),
)
"""The steps that prepare any new host for joining, as (step, summary, dependencies)."""
JOINING = (
    # The kubelet waits for the runtime itself, and the other services do not need it.
    ("services", "start kubelet, kube-proxy and cluster DNS", ("files",)),
    ("ready", "wait until its Node is Ready", ("runtime", "services")),
)


DELETE_VOLUMES = "delete the claims whose data exists only on this host"


def lost_claims(names: Sequence[str]) -> Difference:
    return Difference("claims", ", ".join(sorted(names)), "")


def plan_addition(spec: ClusterSpec, new: Sequence[HostSpec]) -> ActionPlan:
    """Plan adding the hosts in `new`. `spec` already includes them."""
    actions: list[Action] = []
    for host in new:
        roles = Difference("roles", "", ", ".join(sorted(host.roles)))
        machine = (roles, Difference("address", "", host.address))
        for step, description, before in (*PREPARING, *JOINING):
            after = tuple(f"{host.name}/{name}" for name in before)
            actions.append(
                Action(f"{host.name}/{step}", description, host.name, after, machine if step == "machine" else ())
            )
    without = with_changes(spec, [host.name for host in new], {})
    actions += taint_actions(without, spec, last=[f"{host.name}/ready" for host in new])
    return ActionPlan("nodes add", spec.name, tuple(actions))


def plan_removal(
    spec: ClusterSpec, leaving: Sequence[HostSpec], *, dead: bool, data: Mapping[str, Sequence[str]] = {}
) -> ActionPlan:
    """
    Plan removing hosts.

    Args:
        spec: The cluster, still including the hosts.
        leaving: The hosts to remove.
        dead: Whether they are down. They are then not contacted, and their Pods are force-deleted.
        data: Host name -> the claims whose data is lost with it.
    """
    after = with_changes(spec, [host.name for host in leaving], {})
    actions = list(taint_actions(spec, after))
    freed = tuple(action.id for action in actions)
    for host in leaving:
        steps = [("cordon", "cordon the Node", Difference("unschedulable", "false", "true"))]
        if data.get(host.name):
            steps.append(("volumes", DELETE_VOLUMES, lost_claims(data[host.name])))
        if dead:
            steps.append(("pods", "force-delete its Pods", Difference("pods", "on a dead host", "")))
        else:
            steps.append(
                ("drain", "drain the Node, respecting disruption budgets", Difference("pods", "running", "elsewhere"))
            )
        if spec.provider.makes_machines:
            steps.append(("clean", "remove the machine", Difference("machine", host.address, "")))
        elif not dead:
            steps.append(("clean", "stop all services and uninstall Hanse", Difference("files", "installed", "")))
        # Delete the Node last, because a running kubelet would register it again.
        steps.append(("node", "delete its Node", Difference("node", host.name, "")))
        before = freed
        for step, description, change in steps:
            actions.append(Action(f"{host.name}/{step}", description, host.name, before, (change,)))
            before = (f"{host.name}/{step}",)
    return ActionPlan("nodes remove", spec.name, tuple(actions))


def check_addition(spec: ClusterSpec, new: Sequence[HostSpec]) -> None:
    """Raise InventoryError if there is no host to add."""
    if not new:
        raise InventoryError(
            f"cluster {spec.name} has all of these hosts already",
            why="there is no host to add",
            next_step="Specify how many to add with --count, or list new hosts in --inventory.",
        )


def roles_of(spec: ClusterSpec, without: Collection[str] = ()) -> dict[str, tuple[str, ...]]:
    """Return each host's roles for the record. The ingress role is omitted, because it is derived."""
    return {host.name: tuple(sorted(host.roles - {Role.INGRESS})) for host in spec.hosts if host.name not in without}
