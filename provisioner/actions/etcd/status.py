"""`provision etcd status`: the health, size and lag of every member. Read-only."""

import asyncio
import datetime as dt
from dataclasses import dataclass, replace

from cluster.snapshots.guard.decide import Store, outdated_hosts
from inventory.model import HostSpec, Role
from provisioner.errors import ProvisionError
from provisioner.operations import etcd
from provisioner.operations.etcd import EtcdState
from provisioner.operations.host_snapshots import Freshness, HostSnapshots, freshness, read_host_snapshots
from provisioner.phases.connect import connect_hosts
from provisioner.run import Run


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status of one host's member. `why` has the error if there is no state, or an outdated one."""

    host: str
    state: EtcdState | None
    healthy: bool
    why: str = ""
    snapshots: HostSnapshots | None = None
    """The host's automatic snapshots; None if the host is unreachable."""


async def read_members(run: Run) -> list[MemberStatus]:
    """Read the status of all members, in inventory order."""
    members = run.spec.with_role(Role.ETCD)
    statuses = await asyncio.gather(*(_member(run, host) for host in members))
    outdated = outdated_hosts({m.host: m.state and Store(m.state.store, m.state.revision) for m in statuses})
    why = "it has a store that a restore has replaced"
    return [replace(member, healthy=False, why=why) if member.host in outdated else member for member in statuses]


async def _member(run: Run, host: HostSpec) -> MemberStatus:
    try:
        await connect_hosts(run, [host], booting=False)
    except ProvisionError as error:
        return MemberStatus(host.name, None, False, f"{error.what}: {error.why}")
    transport = run.transport(host)
    state, healthy, snapshots = await asyncio.gather(
        etcd.state(transport), etcd.is_healthy(transport), read_host_snapshots(transport, run.spec.name)
    )
    return MemberStatus(host.name, state, healthy, "" if state else "the etcd member does not respond", snapshots)


def snapshots_of(members: list[MemberStatus], interval: int, now: dt.datetime) -> Freshness:
    """Return the freshness of the hosts' automatic snapshots. Pure."""
    known = {member.host: member.snapshots for member in members if member.snapshots}
    return freshness(known, interval, now, unknown=[member.host for member in members if member.host not in known])


def lag(members: list[MemberStatus]) -> dict[str, int]:
    """Return how many log entries each responding member is behind the most advanced one. Pure."""
    newest = max((member.state.applied for member in members if member.state), default=0)
    return {member.host: newest - member.state.applied for member in members if member.state}


def as_json(members: list[MemberStatus], quota: int) -> list[dict[str, object]]:
    """Return one JSON object per member. Pure."""
    behind = lag(members)
    return [
        {
            "host": member.host,
            "healthy": member.healthy,
            "leader": bool(member.state and member.state.is_leader),
            "behind": behind.get(member.host),
            "quota_bytes": quota,
            "state": member.state._asdict() if member.state else None,
            "why": member.why,
            "newest_snapshot": member.snapshots.newest if member.snapshots else None,
        }
        for member in members
    ]


def lines(members: list[MemberStatus], quota: int) -> list[str]:
    """Format one line per member. Pure."""
    behind = lag(members)
    rows = []
    for member in members:
        if member.state is None or member.why:
            rows.append(f"{member.host:<16}{member.why}")
            continue
        message = member.state
        parts = [
            "leader" if message.is_leader else "learner" if message.is_learner else "follower",
            "healthy" if member.healthy else "NOT healthy",
            f"etcd {message.version}",
            f"{message.db_bytes / 1e6:.1f} MB ({message.db_in_use / 1e6:.1f} in use, of {quota / 1e6:.0f})",
            f"revision {message.revision}",
            f"{behind[member.host]} behind",
            *(f"alarm {alarm}" for alarm in message.alarms),
        ]
        rows.append(f"{member.host:<16}{', '.join(parts)}")
    return rows
