"""Reject changes to the settings that `provision cluster` cannot change: IP families and host roles. Pure."""

from inventory.model import ClusterSpec, Role
from provisioner.errors import InventoryError
from provisioner.state import FEDERATION, ClusterHome


def reject_immutable_changes(home: ClusterHome, have: ClusterSpec, wanted: ClusterSpec) -> None:
    """Raise InventoryError if `wanted` changes an immutable field."""
    _reject_changed_ip_families(home, have, wanted)
    _reject_changed_members(home, have, wanted)


def _reject_changed_ip_families(home: ClusterHome, have: ClusterSpec, wanted: ClusterSpec) -> None:
    if have.network.families != wanted.network.families:
        raise InventoryError(
            f"{home.kind} {home.name} cannot change from {have.network.families} to {wanted.network.families}",
            why="Nodes keep their Pod CIDRs, and Services their IP families, from when they were created",
            next_step=f"Create another cluster and migrate to it, or run `{home.command('destroy')}` first.",
        )


def _reject_changed_members(home: ClusterHome, have: ClusterSpec, wanted: ClusterSpec) -> None:
    """
    Reject changed members. Dedicated commands change them one at a time; a different list here would split the quorum.
    """
    for role in (Role.FEDERATION, Role.ETCD, Role.CONTROL_PLANE):
        old, new = (sorted(h.name for h in spec.with_role(role)) for spec in (have, wanted))
        if old != new:
            raise InventoryError(
                f"{home.kind} {have.name} exists with other hosts for {role}",
                why=f"it has {', '.join(old)}, but you requested {', '.join(new)}",
                next_step=_other_members(home, role),
            )
    gone = sorted({h.name for h in have.hosts} - {h.name for h in wanted.hosts})
    if gone:
        raise InventoryError(
            f"cluster {have.name} would lose {len(gone)} hosts",
            why=f"{', '.join(gone)} are no longer listed",
            next_step=f"Use `provision nodes remove {have.name} {' '.join(gone)}`, which drains them first.",
        )


def require_numbers(home: ClusterHome, spec: ClusterSpec, masters: int | None, etcd_members: int | None) -> None:
    """Raise InventoryError if --masters or --etcd contradicts explicit host roles."""
    for option, wanted, role in (("--masters", masters, Role.CONTROL_PLANE), ("--etcd", etcd_members, Role.ETCD)):
        have = [host.name for host in spec.with_role(role)]
        if wanted is not None and wanted != len(have):
            raise InventoryError(
                f"{option} {wanted} conflicts with {home.kind} {home.name}",
                why=f"the hosts have explicit `roles`, and {role} is assigned to {', '.join(have)}",
                next_step=f"Remove {option}.",
            )


def _other_members(home: ClusterHome, role: Role) -> str:
    if role is Role.FEDERATION or home.kind == FEDERATION:
        return f"Keep these hosts, or run `{home.command('destroy')}` and create it again."
    verbs = f"`provision nodes add {home.name} --control-plane`, `nodes remove` or `nodes replace`"
    return f"Keep these hosts, or change masters one at a time with {verbs}."
