"""
Plan adding, removing or replacing masters and etcd members. Pure.

Independent steps (machines, releases, draining) run concurrently, and etcd membership changes run one at a time. Once
the new masters serve and the old ones have stopped, all other hosts are reconfigured together.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.wording import pluralize
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.topology import FEDERATION_SIZES
from provisioner.actions.nodes.plan import DELETE_VOLUMES, PREPARING, lost_claims
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan, Difference
from provisioner.operations.membership import MembershipStep, StepKind
from provisioner.operations.node_taints import FREE, RESERVE, taint_actions


@dataclass(frozen=True, slots=True)
class ControlPlaneChange:
    """The hosts to add and remove."""

    verb: str
    before: ClusterSpec
    after: ClusterSpec
    coming: tuple[HostSpec, ...] = ()
    going: tuple[HostSpec, ...] = ()
    dead: frozenset[str] = frozenset()
    """Names of the hosts in `going` that are down. Their Pods are force-deleted."""
    data: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Name of a host in `going` -> the claims whose data is lost with it."""

    @property
    def new_members(self) -> tuple[str, ...]:
        return tuple(host.name for host in self.coming if host.has(Role.ETCD))

    @property
    def old_members(self) -> tuple[str, ...]:
        return tuple(host.name for host in self.going if host.has(Role.ETCD))

    @property
    def concerns_masters(self) -> bool:
        """Whether the change affects masters or etcd, so that other hosts must be reconfigured."""
        return any(_is_master_or_member(host) for host in (*self.coming, *self.going))

    @property
    def staying(self) -> tuple[HostSpec, ...]:
        names = {host.name for host in self.coming}
        return tuple(host for host in self.after.hosts if host.name not in names)


def _is_master_or_member(host: HostSpec) -> bool:
    return host.serves_api or host.has(Role.ETCD)


def plan_change(change: ControlPlaneChange, membership: Sequence[MembershipStep]) -> ActionPlan:
    """Plan the change. `membership` is the result of `membership.plan_membership`."""
    return ActionPlan(change.verb, change.after.name, tuple(_PlanBuilder(change).actions(membership)))


class _PlanBuilder:
    """Builds the list of actions and tracks their dependencies."""

    def __init__(self, change: ControlPlaneChange) -> None:
        self._change = change
        self._actions: list[Action] = []
        self._etcd: tuple[str, ...] = ()
        """The last etcd membership action, on which the next one depends."""
        self._stopped: set[str] = set()
        self._serving: list[str] = []

    def actions(self, membership: Sequence[MembershipStep]) -> list[Action]:
        change = self._change
        taints = taint_actions(change.before, change.after)
        freed = [action for action in taints if not action.id.endswith(f"/{RESERVE}")]
        self._actions += freed
        for host in change.coming:
            self._prepare(host)
        for host in change.going:
            self._empty(host)
        if membership:
            self._etcd = (self._add("snapshot", "take a snapshot of etcd"),)
        for step in membership:
            self._member(step)
        for host in change.coming:
            if host.serves_api and f"{host.name}/control-plane" not in self._serving:
                self._serve(host, (f"{host.name}/files", *self._etcd))
        for host in change.going:
            self._stop(host)
            if _is_master_or_member(host) and host.name not in change.dead:
                self._revoke(host, (f"{host.name}/stop", *self._etcd))
        for host in change.coming:
            self._join(host)
        if change.concerns_masters:
            self._reconfigure_hosts()
        for host in change.going:
            self._forget(host)
        joined = tuple(f"{host.name}/ready" for host in change.coming if host.has(Role.NODE))
        for action in taints[len(freed) :]:
            self._add(action.id, action.what, action.host, joined, *action.changes)
        return self._actions

    def _add(self, id_: str, description: str, host: str = "", after: Sequence[str] = (), *changes: Difference) -> str:
        known = {action.id for action in self._actions}
        self._actions.append(
            Action(id_, description, host, tuple(dict.fromkeys(a for a in after if a in known)), changes)
        )
        return id_

    def _prepare(self, host: HostSpec) -> None:
        machine = Difference("roles", "", ", ".join(sorted(host.roles))), Difference("address", "", host.address)
        for step, description, before in PREPARING:
            if step != "runtime" or host.has(Role.NODE):
                after = [f"{host.name}/{name}" for name in before]
                self._add(f"{host.name}/{step}", description, host.name, after, *(machine if step == "machine" else ()))

    def _empty(self, host: HostSpec) -> None:
        dead = host.name in self._change.dead
        if host.has(Role.NODE):
            self._add(
                f"{host.name}/cordon",
                "cordon the Node",
                host.name,
                [action.id for action in self._actions if action.id.endswith(f"/{FREE}")],
                Difference("unschedulable", "false", "true"),
            )
            emptied = [f"{host.name}/cordon"]
            if names := self._change.data.get(host.name):
                emptied += [
                    self._add(f"{host.name}/volumes", DELETE_VOLUMES, host.name, tuple(emptied), lost_claims(names))
                ]
            if dead:
                self._add(
                    f"{host.name}/pods",
                    "force-delete its Pods",
                    host.name,
                    emptied,
                    Difference("pods", "on a dead host", ""),
                )
            else:
                self._add(
                    f"{host.name}/drain",
                    "drain the Node, respecting disruption budgets",
                    host.name,
                    emptied,
                    Difference("pods", "running", "elsewhere"),
                )
        if dead and _is_master_or_member(host):
            self._revoke(host, (f"{host.name}/cordon",))

    def _revoke(self, host: HostSpec, after: Sequence[str]) -> None:
        description = "revoke the host's etcd certificates"
        self._add(f"{host.name}/revoke", description, "", after, Difference("revoked", "", host.name))

    def _member(self, step: MembershipStep) -> None:
        name = step.member
        if step.kind is StepKind.ADD:
            change = Difference("etcd member", "", f"{name} (learner)")
            last = self._add(f"etcd/add {name}", f"add {name} as a learner", "", (*self._etcd, f"{name}/files"), change)
            self._etcd = (self._add(f"{name}/etcd", "start the etcd member", name, (last,)),)
        elif step.kind is StepKind.PROMOTE:
            change = Difference("etcd member", f"{name} (learner)", name)
            description = f"promote {name} to a voting member once it has caught up"
            self._etcd = (self._add(f"etcd/promote {name}", description, "", self._etcd, change),)
            host = next((host for host in self._change.coming if host.name == name), None)
            if host is not None and host.serves_api:
                self._serve(host, self._etcd)
        else:
            self._leave(name)

    def _leave(self, name: str) -> None:
        host = next((host for host in self._change.going if host.name == name), None)
        if host is not None:
            self._stop(host)
        before = (*self._etcd, *(f"{name}/{step}" for step in ("cordon", "drain", "stop", "revoke")))
        lead = self._add(f"{name}/lead", "transfer leadership to another member", "", before)
        change = Difference("etcd member", name, "")
        self._etcd = (self._add(f"etcd/remove {name}", f"remove {name}", "", (lead,), change),)

    def _serve(self, host: HostSpec, after: Sequence[str]) -> None:
        last = "name server" if self._change.after.federation else "scheduler"
        description = f"start the API server, controller manager and {last}"
        self._serving.append(self._add(f"{host.name}/control-plane", description, host.name, after))

    def _stop(self, host: HostSpec) -> None:
        """Stop a master after its replacements are serving."""
        if not host.serves_api or host.name in self._stopped or host.name in self._change.dead:
            return
        self._stopped.add(host.name)
        self._add(f"{host.name}/stop", "stop its control plane", host.name, (f"{host.name}/drain", *self._serving))

    def _join(self, host: HostSpec) -> None:
        if not host.has(Role.NODE):
            return
        before = (f"{host.name}/runtime", f"{host.name}/control-plane")
        last = self._add(f"{host.name}/services", "start kubelet, kube-proxy and cluster DNS", host.name, before)
        self._add(f"{host.name}/ready", "wait until its Node is Ready", host.name, (last,))

    def _reconfigure_hosts(self) -> None:
        change = self._change
        dependencies = [action.id for action in self._actions if action.id.startswith("etcd/")]
        dependencies += [
            action.id for action in self._actions if action.id.endswith(("/control-plane", "/revoke", "/stop"))
        ]
        serving = Role.FEDERATION if change.after.federation else Role.CONTROL_PLANE
        changes = [
            Difference(field, ", ".join(before), ", ".join(after))
            for field, before, after in (
                ("etcd", _names(change.before, Role.ETCD), _names(change.after, Role.ETCD)),
                ("masters", _names(change.before, serving), _names(change.after, serving)),
            )
            if before != after
        ]
        files = [f"{host.name}/files" for host in change.coming]
        self._add("clients", "update the list of masters on every host", "", (*dependencies, *files), *changes)

    def _forget(self, host: HostSpec) -> None:
        dead = host.name in self._change.dead
        gone = [f"etcd/remove {host.name}", *(f"{host.name}/{step}" for step in ("cordon", "pods", "drain", "stop"))]
        if not dead:
            gone.append("clients")
        if self._change.before.provider.makes_machines:
            gone.append(
                self._add(
                    f"{host.name}/clean",
                    "remove the machine",
                    host.name,
                    gone,
                    Difference("machine", host.address, ""),
                )
            )
        elif not dead:
            gone.append(
                self._add(
                    f"{host.name}/clean",
                    "stop all services and uninstall Hanse",
                    host.name,
                    gone,
                    Difference("files", "installed", ""),
                )
            )
        if host.has(Role.NODE):
            # Delete the Node last, because a running kubelet would register it again.
            self._add(f"{host.name}/node", "delete its Node", host.name, gone, Difference("node", host.name, ""))


def _names(spec: ClusterSpec, role: Role) -> list[str]:
    return [host.name for host in spec.with_role(role)]


def check_change(change: ControlPlaneChange, *, is_undo: bool = False) -> None:
    """Raise InventoryError if the result would not be a valid cluster. etcd membership is checked separately."""
    after = change.after
    if after.federation:
        _check_federation(change, is_undo=is_undo)
        return
    if not after.with_role(Role.CONTROL_PLANE):
        raise InventoryError(
            "no master would be left",
            why="at least one master must serve the API",
            next_step="Replace it with `provision nodes replace`, or remove the cluster with `provision destroy`.",
        )
    if not any(host.has(Role.NODE) and not host.taints for host in after.hosts):
        raise InventoryError(
            f"{', '.join(sorted(host.name for host in change.going))} cannot be removed",
            why="no schedulable node would be left",
            next_step="Add another node first.",
        )
    for host in change.coming:
        if host.has(Role.FEDERATION) or not host.roles:
            raise InventoryError(
                f"{host.name} cannot be added as {', '.join(sorted(host.roles)) or 'nothing'}",
                why="a cluster's hosts must be nodes, masters or etcd members",
                next_step="Give it at least one of these roles.",
            )


def _check_federation(change: ControlPlaneChange, *, is_undo: bool) -> None:
    name, count = change.after.name, len(change.after.hosts)
    if not change.before.with_role(Role.ETCD):
        raise InventoryError(
            f"federation {name} cannot change its only host",
            why="that host stores its data in a file, which other hosts cannot replicate",
            next_step=f"Add two hosts with `provision nodes add --federation {name}`, and replace this one afterwards.",
        )
    if count not in FEDERATION_SIZES[0 if is_undo else 1 :]:
        raise InventoryError(
            f"federation {name} would have {pluralize(count, 'host')}",
            why="a federation with etcd has 3 or 5 hosts",
            next_step=f"Add or remove two hosts, or run `provision nodes replace --federation {name} HOST`.",
        )
    if not change.after.masters:
        raise InventoryError(
            "no host would serve the API", why="the others run only etcd", next_step="Replace the host instead."
        )
