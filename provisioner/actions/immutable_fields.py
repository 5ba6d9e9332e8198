"""Reject changes that `provision cluster` cannot make to networks, data directories and host roles. Pure."""

from cluster.wording import pluralize
from inventory.model import ClusterSpec, PodNetwork, Role
from inventory.settings.export import bind_mounts
from provisioner.errors import InventoryError
from provisioner.state import FEDERATION, ClusterHome


def reject_immutable_changes(home: ClusterHome, current: ClusterSpec, wanted: ClusterSpec) -> None:
    """Raise InventoryError if `wanted` changes an immutable field."""
    _reject_changed_ip_families(home, current, wanted)
    _reject_changed_members(home, current, wanted)
    if current.quorum_formed and not current.federation:
        _reject_changed_network(home, current, wanted)
        _reject_changed_data_directories(home, current, wanted)


def _reject_changed_network(home: ClusterHome, current: ClusterSpec, wanted: ClusterSpec) -> None:
    old, new = current.network, wanted.network
    is_changed = {
        "service_cidr": old.service_networks != new.service_networks,
        "pod_cidr": old.pod_networks != new.pod_networks,
        "node_mask_size": old.node_mask_size != new.node_mask_size,
        "node_mask_size_ipv6": len(old.pod_networks) > 1 and old.node_mask_size_ipv6 != new.node_mask_size_ipv6,
        "domain": old.domain != new.domain,
        "pod_network": (old.pod_network is PodNetwork.NONE) != (new.pod_network is PodNetwork.NONE),
        "kube_proxy": old.kube_proxy != new.kube_proxy,
    }
    if name := next((name for name, changed in is_changed.items() if changed), ""):
        raise InventoryError(
            f"cluster {home.name} cannot change network.{name}",
            why=f"running Pods and Services depend on its current value, {str(getattr(old, name)).lower()}",
            next_step="Restore the previous value, or create another cluster and migrate to it.",
        )


def _reject_changed_data_directories(home: ClusterHome, current: ClusterSpec, wanted: ClusterSpec) -> None:
    before = {host.name: bind_mounts(host) for host in current.hosts}
    for host in wanted.hosts:
        if before.get(host.name, bind_mounts(host)) != bind_mounts(host):
            raise InventoryError(
                f"cannot change the data_directories of {host.name}",
                why="the host's services have data in the current directories",
                next_step=f"Restore the previous value, or run `provision nodes remove {home.name} {host.name}` and "
                "add the host again with the new one.",
            )


def _reject_changed_ip_families(home: ClusterHome, current: ClusterSpec, wanted: ClusterSpec) -> None:
    if current.network.families != wanted.network.families:
        raise InventoryError(
            f"{home.kind} {home.name} cannot change from {current.network.families} to {wanted.network.families}",
            why="Nodes keep their Pod CIDRs, and Services their IP families, from when they were created",
            next_step=f"Create another cluster and migrate to it, or run `{home.command('destroy')}` first.",
        )


def _reject_changed_members(home: ClusterHome, current: ClusterSpec, wanted: ClusterSpec) -> None:
    """
    Reject changed members. Dedicated commands change them one at a time; a different list here would split the quorum.
    """
    for role in (Role.FEDERATION, Role.ETCD, Role.CONTROL_PLANE):
        old, new = (sorted(h.name for h in spec.with_role(role)) for spec in (current, wanted))
        if old != new:
            raise InventoryError(
                f"{home.kind} {current.name} exists with other hosts for {role}",
                why=f"it has {', '.join(old)}, but you requested {', '.join(new)}",
                next_step=_other_members(home, role),
            )
    gone = sorted({h.name for h in current.hosts} - {h.name for h in wanted.hosts})
    if gone:
        raise InventoryError(
            f"cluster {current.name} would lose {pluralize(len(gone), 'host')}",
            why=f"{', '.join(gone)} are no longer listed",
            next_step=f"Use `provision nodes remove {current.name} {' '.join(gone)}`, which drains them first.",
        )


def require_numbers(home: ClusterHome, spec: ClusterSpec, masters: int | None, etcd_members: int | None) -> None:
    """Raise InventoryError if --masters or --etcd contradicts explicit host roles."""
    for option, wanted, role in (("--masters", masters, Role.CONTROL_PLANE), ("--etcd", etcd_members, Role.ETCD)):
        current = [host.name for host in spec.with_role(role)]
        if wanted is not None and wanted != len(current):
            raise InventoryError(
                f"{option} {wanted} conflicts with {home.kind} {home.name}",
                why=f"the hosts have explicit `roles`, and {role} is assigned to {', '.join(current)}",
                next_step=f"Remove {option}.",
            )


def _other_members(home: ClusterHome, role: Role) -> str:
    if role is Role.FEDERATION or home.kind == FEDERATION:
        return f"Keep these hosts, or run `{home.command('destroy')}` and create it again."
    verbs = f"`provision nodes add {home.name} --control-plane`, `nodes remove` or `nodes replace`"
    return f"Keep these hosts, or change masters one at a time with {verbs}."
