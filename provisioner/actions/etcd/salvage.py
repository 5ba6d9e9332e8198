"""
Create a snapshot from the data directory of one member whose cluster has lost quorum.

A copy of the data is opened as a single-member cluster on the host. Committed log entries are applied, and the original
data is unchanged. Writes that the others acknowledged but this member never received (the last 200 ms, unless it
lagged) are lost. Source of the flag: etcd 3.5, `etcd --force-new-cluster`.
"""

import asyncio
from collections.abc import Sequence

from cluster.clock import utc_now
from cluster.snapshots.keep import Snapshot
from cluster.wording import pluralize
from inventory.model import HostSpec
from provisioner.actions.etcd.snapshot import fetch_snapshot
from provisioner.errors import InventoryError
from provisioner.execution.fan_out import for_each
from provisioner.operations import etcd
from provisioner.operations.scratch_etcd import scratch_etcd
from provisioner.operations.units import kill_unit
from provisioner.phases.connect import connect_hosts, connection_failure, locked_hosts
from provisioner.run import Run

_FOLDER = "/var/lib/etcd/salvage"
_TAKEN = "/var/lib/hanse/snapshots/salvaged.db"
_COPY = r"""
set -eu
cd /var/lib/etcd
[ -d member/snap ] && [ -d member/wal ] || { echo "there is no member data in /var/lib/etcd" >&2; exit 3; }
rm -rf salvage; mkdir -m 0700 salvage
cp -a --reflink=auto member salvage/member
"""


async def salvage(run: Run, host: HostSpec, others: Sequence[HostSpec]) -> Snapshot:
    """
    Salvage the host's data, leaving its member stopped. An interrupted run starts over.

    Args:
        others: The other hosts that stay members. If they have quorum, there is nothing to salvage.

    Raises:
        InventoryError: There is a quorum.
        ProvisionError: The data cannot be opened, or the disk has no space for a copy.
    """
    await connect_hosts(run, [host], booting=False)
    await _require_lost_quorum(run, [host, *others])
    await connect_hosts(run, others, booting=False)  # the restore needs them, so fail before the member is stopped
    await for_each([host, *others], lambda member: etcd.require_disk(run.transport(member)))
    transport = run.transport(host)
    async with locked_hosts(run, [host, *others]):
        with run.progress.phase("Salvage etcd's data"):
            await kill_unit(transport, "etcd")
            try:
                await etcd.run_checked(transport, ["sh", "-c", _COPY], "copy the member's data")
                alone = scratch_etcd(
                    transport, _FOLDER, quota_bytes=2 * run.spec.etcd.quota_bytes, flags=["--force-new-cluster"]
                )
                async with alone as endpoint:
                    facts = await etcd.save_snapshot(transport, _TAKEN, endpoint=endpoint)
                    objects = await etcd.count_objects(transport, facts.revision, endpoint=endpoint)
                reported = f"revision {facts.revision}, {pluralize(objects, 'object')}, {facts.bytes / 1e6:.1f} MB"
                run.progress.line(f"salvaged {reported}", host.name)
                return await fetch_snapshot(run, transport, _TAKEN, facts, objects, utc_now())
            finally:
                await transport.run(["rm", "-rf", _FOLDER, _TAKEN])


async def _require_lost_quorum(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Raise if the survivor (the first host) has a quorum. Members that restarted without data do not count as one."""

    async def in_quorum(host: HostSpec) -> etcd.EtcdState | None:
        if await connection_failure(run, host) is not None:
            return None
        return await etcd.state(run.transport(host)) if await etcd.is_in_quorum(run.transport(host)) else None

    own = await etcd.state(run.transport(hosts[0]))
    states = await asyncio.gather(*(in_quorum(host) for host in hosts))
    for host, state in zip(hosts, states, strict=True):
        if state is not None and (own is None or state.revision >= own.revision):
            raise InventoryError(
                "etcd has not lost its quorum",
                why=f"the member on {host.name} is part of a quorum",
                next_step=f"Use `{run.home.command('etcd repair')} --replace HOST` to repair one member, or restore a "
                f"snapshot to go back in time. If that member's data is not needed, stop its etcd first.",
            )
