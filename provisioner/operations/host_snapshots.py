"""The automatic snapshots of etcd hosts: which ones a host has, and whether its last attempt failed."""

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cluster import settings
from cluster.snapshots.keep import MISSED, Snapshot, in_order, parsed
from cluster.wording import pluralize
from provisioner.transports.base import Transport

UNIT, UPLOAD_UNIT = "etcd-snapshot", "etcd-offsite"
TASK_UNITS = (UNIT, UPLOAD_UNIT, "etcd-defragment", "etcd-guard")
"""The units that an etcd host runs besides its member."""

_LIST_SCRIPT = r"""
systemctl is-failed "$2.service" || true
stat --format=%Y "/etc/systemd/system/$2.timer" 2>/dev/null || echo 0
cd "$1" 2>/dev/null && find . -maxdepth 1 -type f -name '*.snapshot' -printf '%s %f\n' || true
"""


class HostSnapshots(NamedTuple):
    """The automatic snapshots of one host."""

    sizes: Mapping[Snapshot, int]
    """Snapshot -> size in bytes, oldest first. Paths are on the host."""
    failed: bool = False
    """Whether the last attempt failed."""
    since: dt.datetime | None = None
    """When the snapshot timer was last installed; None if there is no timer."""

    @property
    def newest(self) -> str:
        """The newest snapshot's name; empty if there is none."""
        return next((snapshot.name for snapshot in reversed(list(self.sizes))), "")


async def read_host_snapshots(transport: Transport, cluster: str) -> HostSnapshots:
    """Read a host's snapshots with one command. Raises HostUnreachableError."""
    result = await transport.run(["sh", "-c", _LIST_SCRIPT, "sh", str(settings.SNAPSHOT_DIR), UNIT])
    return parse_host_snapshots(result.stdout, cluster)


def parse_host_snapshots(message: str, cluster: str) -> HostSnapshots:
    """Parse the script's output. Pure."""
    state, installed, *files = message.splitlines() or ["", "0"]
    sizes = {}
    for line in files:
        size, _, name = line.partition(" ")
        snapshot = parsed(Path(settings.SNAPSHOT_DIR, name))
        if snapshot is not None and snapshot.cluster == cluster:
            sizes[snapshot] = int(size)
    since = dt.datetime.fromtimestamp(int(installed), dt.UTC) if int(installed) else None
    return HostSnapshots({ordered: sizes[ordered] for ordered in in_order(list(sizes))}, state == "failed", since)


@dataclass(frozen=True, slots=True)
class Freshness:
    """The age of the newest automatic snapshot on any host."""

    said: str
    """A summary for the user."""
    warnings: tuple[str, ...]
    taken: str = ""
    """RFC 3339; empty when there is none."""
    host: str = ""
    """The host that has the snapshot."""


def freshness(
    on_hosts: Mapping[str, HostSnapshots], interval: int, now: dt.datetime, *, unknown: Sequence[str] = ()
) -> Freshness:
    """
    Summarize the age of the newest snapshot. Pure.

    Args:
        on_hosts: The snapshots of each reachable host, by name.
        interval: Minutes between snapshots; 0 if they are disabled.
        now: The current time, timezone-aware.
        unknown: The etcd hosts that could not be asked.
    """
    if not interval:
        return Freshness("Automatic etcd snapshots are disabled: `etcd.snapshot_interval` is 0.", ())
    everywhere = [(snapshot, host) for host, host_snapshots in on_hosts.items() for snapshot in host_snapshots.sizes]
    newest, host = max(everywhere, key=lambda pair: pair[0].taken, default=(None, ""))
    warnings = [
        f"{name} could not take its last snapshot; see `journalctl -u {UNIT}` on that host"
        for name, host_snapshots in on_hosts.items()
        if host_snapshots.failed
    ]
    begun = max((host_snapshots.since for host_snapshots in on_hosts.values() if host_snapshots.since), default=now)
    age_minutes = int((now - (newest.taken if newest else begun)).total_seconds() // 60)
    subject = "reachable host" if unknown else "host"
    others = f" The snapshots on {', '.join(unknown)} are unknown." if unknown else ""
    if age_minutes > MISSED * interval:
        warnings.append(
            f"no {subject} has taken a snapshot for {age_minutes} minutes, although the interval is "
            f"{pluralize(interval, 'minute')}"
        )
    if newest is None:
        message = f"No {subject} has taken a snapshot of etcd yet." if on_hosts or not unknown else ""
        return Freshness(f"{message}{others}".strip(), tuple(warnings))
    age = describe_age(age_minutes)
    message = f"The newest automatic snapshot is {age} old: revision {newest.revision}, on {host}.{others}"
    return Freshness(message, tuple(warnings), newest.taken.isoformat(), host)


def describe_age(minutes: int) -> str:
    return pluralize(minutes // 60, "hour") if minutes >= 120 else pluralize(minutes, "minute")
