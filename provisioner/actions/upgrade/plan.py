"""An upgrade's order of the hosts, where to pause, and whether the versions are compatible. No I/O."""

import functools
import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.bundle.debian.versions import compare_versions
from provisioner.bundle.versions import minor_of
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, Difference

SKIPPED_MINORS = 1
"""How many minor versions one upgrade may advance, as in the version skew policies of Kubernetes and etcd."""
ETCD_UPGRADES_FROM = {(3, 6): "3.5.32", (3, 7): "3.6.11"}
"""The oldest version from which a member may be upgraded to each minor version. Source: etcd's upgrade guides."""
MASTERS, CANARY = "masters", "canary"
"""The values of --pause-after other than a host name."""


@dataclass(frozen=True, slots=True)
class EtcdVersions:
    """The etcd version of the members and of the new release. A version is empty if it is unknown."""

    now: str = ""
    then: str = ""

    @property
    def moves_apart(self) -> bool:
        """
        Whether etcd is upgraded separately, after all other services. A rollback is possible only while at least one
        member runs the older minor version.
        """
        return bool(self.now and self.then) and minor_of(self.now) != minor_of(self.then)


def host_changes(host: HostSpec, current: str, wanted: str, etcd: EtcdVersions) -> tuple[Difference, ...]:
    """Return what changes when the host moves from the release `current`, which is empty if the hosts differ."""
    release = Difference("release", current, wanted)
    if host.has(Role.ETCD) and etcd.now != etcd.then and not etcd.moves_apart:
        return release, Difference("etcd", etcd.now, etcd.then)
    return (release,)


def batches(spec: ClusterSpec, percent: int) -> list[list[HostSpec]]:
    """
    Group the hosts: masters and etcd members one at a time, then one worker, then the others by percentage, rounded up.
    """
    workers = [host for host in spec.hosts if not _is_control_plane(host)]
    grouped = [[host] for host in spec.hosts if _is_control_plane(host)]
    if workers:
        grouped.append(workers[:1])
        size = max(1, math.ceil(len(workers) * percent / 100))
        grouped += [workers[at : at + size] for at in range(1, len(workers), size)]
    return grouped


def batches_until(ahead: Sequence[Sequence[HostSpec]], place: str) -> list[list[HostSpec]]:
    """Return the batches up to the pause point, or all if it is empty. Raises InventoryError if it is unknown."""
    grouped: list[list[HostSpec]] = []
    for batch in ahead:
        names = [host.name for host in batch]
        if place in names:
            return [*grouped, list(batch[: names.index(place) + 1])]
        if place == MASTERS and not _is_control_plane(batch[0]):
            return grouped
        grouped.append(list(batch))
        if place == CANARY and not _is_control_plane(batch[0]):
            return grouped
    if place in ("", MASTERS):
        return grouped
    hosts = [host.name for batch in ahead for host in batch]
    raise InventoryError(
        f"the upgrade cannot pause after {place}",
        why="there is no worker" if place == CANARY else f"hosts are {', '.join(hosts)}",
        next_step=f"Name a host, {MASTERS} or {CANARY} with --pause-after.",
    )


def _is_control_plane(host: HostSpec) -> bool:
    return host.serves_api or host.has(Role.ETCD)


def health_gate(host: HostSpec) -> Action:
    """Return the action for the health checks that `phases.health_gate` runs for a host."""
    parts = []
    if host.has(Role.ETCD):
        parts.append("its etcd member is healthy")
    if host.serves_api:
        parts.append("its API server is ready")
    if host.has(Role.FEDERATION):
        parts.append("its controller manager is healthy and its name server responds")
    if host.has(Role.NODE):
        parts.append("its Node is Ready and runs a Pod")
    return Action(f"{host.name}/gate", f"check its health: {', '.join(parts)}", host.name)


def check_skew(served: str, newest: str, way_out: str) -> None:
    """
    Raise InventoryError unless a release whose newest Kubernetes version is `newest` can serve the version `served`.

    A release serves its newest minor version and the one before. `way_out` is the advice if the release is too old.
    """
    _check_step("Kubernetes", served, newest, way_out)


def check_etcd(members: Collection[str], wanted: str, way_out: str) -> None:
    """
    Raise InventoryError if etcd `wanted` is older than the minor version of all members, skips one, or needs a
    later patch version on a member first.

    `members` are the members' versions, and `way_out` is the advice for a rejected downgrade.
    """
    if not members or not wanted:
        return
    oldest = min(members, key=functools.cmp_to_key(compare_versions))
    _check_step("etcd", oldest, wanted, way_out)
    required = ETCD_UPGRADES_FROM.get(minor_of(wanted))
    if required and compare_versions(oldest, required) < 0:
        raise InventoryError(
            f"the cluster cannot be upgraded from etcd {oldest} to {wanted} in one step",
            why=f"etcd supports that upgrade only if every member runs {required} or later",
            next_step=f"First upgrade to a release with etcd {required} or a later patch version.",
        )


def check_containerd(current: str, wanted: str) -> None:
    """Raise InventoryError for a downgrade to an older major version of containerd. Empty versions are unknown."""
    if current and wanted and minor_of(wanted)[0] < minor_of(current)[0]:
        raise InventoryError(
            f"the cluster cannot be downgraded to containerd {wanted}",
            why=f"that version cannot reattach to containers that containerd {current} started, and would kill them",
            next_step="Upgrade to a newer release that fixes the problem, or restore a snapshot that was taken before "
            "the upgrade with `provision etcd restore --release`, which interrupts the workloads.",
        )


def _check_step(component: str, current: str, wanted: str, way_out: str) -> None:
    now, target = minor_of(current), minor_of(wanted)
    if target < now:
        raise InventoryError(
            f"the cluster cannot be downgraded to {component} {wanted}",
            why=f"its data has the format of {current}",
            next_step=way_out,
        )
    if target > (now[0], now[1] + SKIPPED_MINORS):
        raise InventoryError(
            f"the cluster cannot be upgraded from {component} {current} to {wanted} in one step",
            why="that would skip a minor version",
            next_step=f"Upgrade to a release of {now[0]}.{now[1] + 1} first.",
        )


def releases_of(releases: Sequence[str]) -> str:
    """Return the release that all hosts run, or an empty string if they differ."""
    distinct = set(releases)
    return distinct.pop() if len(distinct) == 1 else ""
