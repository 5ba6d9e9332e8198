"""What an upgrade takes: in which order hosts get the new release, where it waits, and whether it may be done. Pure."""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.bundle.versions import minor_of
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan, Difference

SKIPPED_MINORS = 1
"""Minor versions that an upgrade may go forward at once. Source: upstream's version skew policy; etcd has the same."""
MASTERS, CANARY = "masters", "canary"
"""Where an upgrade can wait, besides after a host that is named."""


@dataclass(frozen=True, slots=True)
class EtcdVersions:
    """What members run, and what the new release carries; empty where that is not known."""

    now: str = ""
    then: str = ""

    @property
    def moves_apart(self) -> bool:
        """
        Whether members change over when all else serves, and not with their hosts: as long as one of them runs the
        earlier minor version, all can go back to it, and not a moment longer.
        """
        return bool(self.now and self.then) and minor_of(self.now) != minor_of(self.then)


UNKNOWN = EtcdVersions()


def plan_upgrade(
    spec: ClusterSpec,
    current: str,
    wanted: str,
    *,
    batch_percent: int = 20,
    etcd: EtcdVersions = UNKNOWN,
    pause_after: str = "",
) -> ActionPlan:
    """
    Args:
        spec: The cluster, or a federation's hosts.
        current: Digest of the release that its hosts run; empty when they run several.
        wanted: Digest of the new one.
        batch_percent: Share of the workers that are upgraded at once, after the first one alone.
        etcd: Versions before and after.
        pause_after: MASTERS, CANARY or a host's name; empty to go to the end.

    Raises:
        InventoryError: there is no such place to wait.
    """
    members = spec.with_role(Role.ETCD)
    snapshot = [Action("snapshot", "take a snapshot of etcd")] if members else []
    ready = tuple(action.id for action in snapshot)
    pushes = [Action(f"{host.name}/release", "unpack the release", host.name, ready) for host in spec.hosts]
    actions: list[Action] = [*snapshot, *pushes]
    before = tuple(action.id for action in pushes)
    ahead = until(batches(spec, batch_percent), pause_after)
    for batch in ahead:
        gates = []
        for host in batch:
            changes = _changes(host, current, wanted, etcd)
            upgrade = Action(f"{host.name}/upgrade", "write its files and restart", host.name, before, changes)
            gate = Action(f"{host.name}/gate", f"see that it serves: {gate_text(host)}", host.name, (upgrade.id,))
            actions += [upgrade, gate]
            gates.append(gate.id)
        before = tuple(gates)
    done = {host.name for batch in ahead for host in batch}
    waiting = [host.name for host in spec.hosts if host.name not in done]
    if pause_after and (waiting or etcd.moves_apart):
        what = f"wait until the same command goes on; not yet: {', '.join(waiting) or 'etcd'}"
        actions.append(Action("pause", what, after=before))
        members = ()
    for host in members if etcd.moves_apart else ():
        change = (Difference("etcd", etcd.now, etcd.then),)
        actions.append(
            Action(f"{host.name}/etcd", "restart its member of etcd as the new one", host.name, before, change)
        )
        before = (actions[-1].id,)
    return ActionPlan("upgrade", spec.name, tuple(actions))


def _changes(host: HostSpec, current: str, wanted: str, etcd: EtcdVersions) -> tuple[Difference, ...]:
    release = Difference("release", current, wanted)
    if host.has(Role.ETCD) and etcd.now != etcd.then and not etcd.moves_apart:
        return release, Difference("etcd", etcd.now, etcd.then)
    return (release,)


def batches(spec: ClusterSpec, percent: int) -> list[list[HostSpec]]:
    """
    Who serves an API or is a member of etcd one by one, then one worker alone, then the others by the share, rounded
    up.
    """
    workers = [host for host in spec.hosts if not _leads(host)]
    found = [[host] for host in spec.hosts if _leads(host)]
    if workers:
        found.append(workers[:1])
        size = max(1, math.ceil(len(workers) * percent / 100))
        found += [workers[at : at + size] for at in range(1, len(workers), size)]
    return found


def until(ahead: Sequence[Sequence[HostSpec]], place: str) -> list[list[HostSpec]]:
    """The batches up to a place, a host that is named being the last; all for an empty one. Raises InventoryError."""
    found: list[list[HostSpec]] = []
    for batch in ahead:
        names = [host.name for host in batch]
        if place in names:
            return [*found, list(batch[: names.index(place) + 1])]
        if place == MASTERS and not _leads(batch[0]):
            return found
        found.append(list(batch))
        if place == CANARY and not _leads(batch[0]):
            return found
    if place in ("", MASTERS):
        return found
    hosts = [host.name for batch in ahead for host in batch]
    raise InventoryError(
        f"the upgrade cannot wait after {place}",
        why="there is no worker" if place == CANARY else f"hosts are {', '.join(hosts)}",
        next_step=f"Name a host, {MASTERS} or {CANARY} with --pause-after.",
    )


def _leads(host: HostSpec) -> bool:
    return host.serves_api or host.has(Role.ETCD)


def gate_text(host: HostSpec) -> str:
    """What `phases.gate` looks at."""
    parts = []
    if host.has(Role.ETCD):
        parts.append("its member of etcd is healthy")
    if host.serves_api:
        parts.append("its apiserver is ready")
    if host.has(Role.FEDERATION):
        parts.append("its controller manager is well and its name server answers")
    if host.has(Role.NODE):
        parts.append("its Node is Ready and runs a Pod")
    return ", ".join(parts)


def check_skew(have: str, wanted: str) -> None:
    """
    Args:
        have: Kubernetes version that the cluster serves, as in 1.36.
        wanted: That of the new release.

    Raises:
        InventoryError: it is older, or leaves a minor version out.
    """
    _check_step("Kubernetes", have, wanted, "Restore a snapshot that was taken before its upgrade.")


def check_etcd(members: Collection[str], wanted: str, way_out: str) -> None:
    """
    Args:
        members: Version that each member runs.
        wanted: That of the new release.
        way_out: What to do where there is no way back.

    Raises:
        InventoryError: all members run a later minor version, so that their data are its own; or one is left out.
    """
    if members and wanted:
        _check_step("etcd", min(members, key=minor_of), wanted, way_out)


def check_containerd(current: str, wanted: str) -> None:
    """Raise InventoryError for a downgrade to an older major version of containerd. Empty versions are unknown."""
    if current and wanted and minor_of(wanted)[0] < minor_of(current)[0]:
        raise InventoryError(
            f"the cluster cannot be downgraded to containerd {wanted}",
            why=f"that version cannot reattach to containers that containerd {current} started, and would kill them",
            next_step="Upgrade to a newer release that fixes the problem, or restore a snapshot that was taken before "
            "the upgrade with `provision etcd restore --release`, which interrupts the workloads.",
        )


def _check_step(what: str, have: str, wanted: str, way_out: str) -> None:
    now, then = minor_of(have), minor_of(wanted)
    if then < now:
        raise InventoryError(
            f"the cluster cannot go back to {what} {wanted}", why=f"it has stored what {have} knows", next_step=way_out
        )
    if then > (now[0], now[1] + SKIPPED_MINORS):
        raise InventoryError(
            f"the cluster cannot go from {what} {have} to {wanted} at once",
            why="a minor version is left out",
            next_step=f"Upgrade to a release of {now[0]}.{now[1] + 1} first.",
        )


def releases_of(releases: Sequence[str]) -> str:
    """The one that all run; empty when they differ."""
    found = set(releases)
    return found.pop() if len(found) == 1 else ""
