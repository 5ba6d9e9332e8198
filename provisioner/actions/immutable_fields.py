"""Reject changes that `provision cluster` cannot make to networks, data directories and host roles. Pure."""

from dataclasses import is_dataclass
from operator import attrgetter
from typing import Any

from cluster.wording import pluralize
from inventory.field import Change, fields_of_value
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.settings.export import bind_mounts
from provisioner.errors import InventoryError
from provisioner.state import FEDERATION, ClusterHome


def reject_immutable_changes(home: ClusterHome, current: ClusterSpec, wanted: ClusterSpec) -> None:
    """Raise InventoryError if `wanted` changes an immutable field."""
    _reject_changed_ip_families(home, current, wanted)
    _reject_changed_members(home, current, wanted)
    if current.quorum_formed and not current.federation:
        _reject_changed_settings(home, current, wanted)
    by_name = {host.name: host for host in wanted.hosts}
    for host in current.hosts:
        _reject_changed_host(home, current, host, by_name[host.name])


def _reject_changed_settings(home: ClusterHome, current: Any, wanted: Any, prefix: str = "") -> None:
    """Compare two sections, and those within them, by the definitions of their settings."""
    for name, field in fields_of_value(current).items():
        old, new = getattr(current, name), getattr(wanted, name)
        fixed_value = field.fixed_value or (attrgetter(name) if field.change is Change.FIXED else None)
        if fixed_value and fixed_value(current) != fixed_value(wanted):
            raise InventoryError(
                f"cluster {home.name} cannot change {prefix}{name}",
                why=f"running Pods and Services depend on its current value, {str(old).lower()}",
                next_step="Restore the previous value, or create another cluster and migrate to it.",
            )
        if is_dataclass(old) and is_dataclass(new):
            _reject_changed_settings(home, old, new, f"{prefix}{name}.")


def _reject_changed_host(home: ClusterHome, current: ClusterSpec, old: HostSpec, new: HostSpec) -> None:
    replace_host = f"Restore the previous value, or run `{home.command('nodes replace')} {old.name}`."
    if old.shares_machine != new.shares_machine:
        raise InventoryError(
            f"cannot change shares_machine of {old.name}",
            why="the host's data would stay where it is installed now",
            next_step=replace_host,
        )
    if not current.quorum_formed:
        return
    if old.has(Role.NODE) and not new.has(Role.NODE):
        raise changed_roles_error(home, old)
    if old.has(Role.ETCD) and (old.public_address or new.public_address) and old.etcd_peer_url != new.etcd_peer_url:
        raise InventoryError(
            f"cannot change the public address of {old.name}",
            why=f"the other etcd members know it as {old.etcd_peer_url}",
            next_step=replace_host,
        )
    if bind_mounts(old) != bind_mounts(new):
        raise InventoryError(
            f"cannot change the data_directories of {old.name}",
            why="the host's services have data in the current directories",
            next_step=f"Restore the previous value, or run `provision nodes remove {home.name} {old.name}` and "
            "add the host again with the new one.",
        )


def changed_roles_error(home: ClusterHome, host: HostSpec) -> InventoryError:
    return InventoryError(
        f"cannot change the roles of {host.name}",
        why=f"it is installed with {', '.join(sorted(host.roles - {Role.INGRESS}))}",
        next_step="Restore them. To keep Pods off a host, give it `taints`. For other roles, remove it with "
        f"`{home.command('nodes remove')}` and add it again.",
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
                next_step=_other_members(home),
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


def _other_members(home: ClusterHome) -> str:
    if home.kind == FEDERATION:
        return f"Keep these hosts, or use `{home.command('nodes add')}`, `nodes remove` or `nodes replace`."
    verbs = f"`provision nodes add {home.name} --control-plane`, `nodes remove` or `nodes replace`"
    return f"Keep these hosts, or change masters one at a time with {verbs}."
