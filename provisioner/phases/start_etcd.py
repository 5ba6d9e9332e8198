"""
Start all stopped etcd members together, because a single member waits for quorum. Then restart members with changed
files one at a time, each only while the others are healthy.
"""

import dataclasses
from collections.abc import Sequence

from cluster import settings
from cluster.wording import are
from inventory.model import HostSpec, Role
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.operations import etcd
from provisioner.operations.units import restart_units, start_units
from provisioner.plan import units_to_restart, units_to_start
from provisioner.run import Run

UNITS = ("etcd",)


async def start_etcd(run: Run) -> None:
    """
    Make every member healthy and record that the quorum has formed.

    Raises ProvisionError, including when a member has lost its data.
    """
    members = run.spec.with_role(Role.ETCD)
    idle = [host for host in members if units_to_start(host, run.facts_of(host), UNITS)]
    has_data = await for_each(idle, lambda host: etcd.has_data(run.transport(host)))
    empty = [host for host in idle if not has_data[host.name]]
    if empty and run.spec.quorum_formed:
        raise _without_data(run, empty)

    async def start(host: HostSpec) -> None:
        transport = run.transport(host)
        if host in empty:
            await etcd.set_for_next_start(transport, "ETCD_INITIAL_CLUSTER_STATE=new")
            await restart_units(transport, UNITS)  # after a reboot, it may be waiting for members that do not exist
        else:
            await start_units(transport, UNITS)
        await etcd.wait_healthy(transport)

    await for_each(idle, start, concurrency=max(len(idle), 1))
    _remember_quorum(run)
    for host in members:
        if units_to_restart(host, run.facts_of(host), UNITS):
            await restart_member(run, host)


def _without_data(run: Run, empty: Sequence[HostSpec]) -> ProvisionError:
    """
    Return the error for members without data. They must not vote again, or two of three would form their own quorum.
    """
    names, spec = [host.name for host in empty], run.spec
    members = len(spec.with_role(Role.ETCD))
    if spec.federation:
        advice = f"Restore the host from a backup, or re-create the federation after `federate destroy {spec.name}`."
    elif members - len(names) > members // 2:
        commands = ", ".join(f"`provision etcd replace {spec.name} {name}`" for name in names)
        advice = f"Resync it from the other members: {commands}."
    else:
        advice = f"Restore the cluster from a snapshot: `provision etcd restore {spec.name}`."
    return ProvisionError(
        f"etcd has lost its data on {', '.join(names)}",
        why=f"{settings.ETCD_DATA_DIR} contains no member data",
        next_step=advice,
    )


def _remember_quorum(run: Run) -> None:
    record = run.home.read_record()
    if record is not None and not record.quorum_formed:
        run.home.write_record(dataclasses.replace(record, quorum_formed=True))


async def restart_member(run: Run, host: HostSpec) -> None:
    """Restart a member, provided that the others keep quorum without it."""
    members = run.spec.with_role(Role.ETCD)
    others = [other for other in members if other is not host]
    connected = [other for other in others if other.name in run.transports]  # a stopped machine has no transport
    health = await for_each(connected, lambda other: etcd.is_in_quorum(run.transport(other)))
    alive = sum(health.values())
    if others and alive < len(members) // 2 + 1:
        raise ProvisionError(
            "cannot restart etcd on this host",
            host=host.name,
            why=f"{alive} of the other members {are(alive)} healthy, but it takes {len(members) // 2 + 1} for a quorum",
            next_step="Restore the other members first (see `provision status`), then run again.",
        )
    run.progress.line("restart etcd", host.name)
    await restart_units(run.transport(host), UNITS)
    await etcd.wait_healthy(run.transport(host))
