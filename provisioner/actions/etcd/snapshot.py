"""`provision etcd snapshot`: back up the cluster state to an encrypted file on the operator's machine."""

import asyncio
import datetime as dt

from cluster.clock import utc_now
from cluster.snapshots.keep import Snapshot, file_name, snapshots_in, surplus
from cluster.snapshots.seal import SnapshotLabel, sealed
from cluster.wording import pluralize
from inventory.model import Role
from provisioner.errors import ProvisionError
from provisioner.operations import etcd
from provisioner.operations.etcd_members import connected_members, with_newest_store
from provisioner.phases.connect import require_matching_clocks, try_connect_hosts
from provisioner.phases.health_gate import require_no_alarm
from provisioner.run import Run
from provisioner.snapshots.fetch import fetch_file
from provisioner.snapshots.keys import ensure_keys
from provisioner.transports.base import Transport

ON_HOST = "/var/lib/hanse/snapshots/taking.db"
KEPT_SNAPSHOTS = 48


async def take_snapshot(run: Run, *, keep: int = KEPT_SNAPSHOTS, despite_alarm: bool = False) -> Snapshot:
    """
    Take a snapshot from the first healthy member. It is verified on the host, encrypted, and written atomically.

    Args:
        keep: The number of this cluster's snapshots to keep. Others are deleted once the new one is stored.
        despite_alarm: Whether to back up a full etcd. A change that begins with a snapshot needs writes, so it stops.
    """
    transport = await healthy_member(run)
    # The time in a snapshot's name decides which one is restored and which ones are deleted.
    await require_matching_clocks(run, [host for host in run.spec.hosts if host.name == transport.host])
    if not despite_alarm:
        await require_no_alarm(run)
    facts = await etcd.save_snapshot(transport, ON_HOST)
    objects = await etcd.count_objects(transport, facts.revision)
    reported = f"took revision {facts.revision}, {pluralize(objects, 'object')}, {facts.bytes / 1e6:.1f} MB"
    run.progress.line(reported, transport.host)
    try:
        taken = await fetch_snapshot(run, transport, ON_HOST, facts, objects, utc_now())
    finally:
        await transport.run(["rm", "-f", ON_HOST])
    prune_local_snapshots(run, keep)
    return taken


def prune_local_snapshots(run: Run, keep: int) -> None:
    """Delete local snapshots of the cluster so that `keep` remain."""
    for old in surplus(snapshots_in(run.home.snapshots), keep):
        old.path.unlink()
        run.progress.line(f"deleted {old.name}")


async def fetch_snapshot(
    run: Run, transport: Transport, path: str, facts: etcd.SnapshotFacts, objects: int, taken: dt.datetime
) -> Snapshot:
    """Download a snapshot from a host and encrypt it. Raises ProvisionError if the download is incomplete."""
    target = run.home.snapshots / file_name(run.spec.name, taken, facts.revision)
    key = await asyncio.to_thread(ensure_keys, run.home.pki)
    await asyncio.to_thread(run.home.checkpoint)  # colleagues need a new key to open the snapshot
    label = SnapshotLabel(run.spec.name, facts.revision, objects, taken.isoformat(timespec="seconds"))
    await fetch_file(transport, path, target, facts.bytes, through=lambda pieces: sealed(pieces, key, label))
    return Snapshot(target, run.spec.name, taken, facts.revision)


async def healthy_member(run: Run) -> Transport:
    """Return a connection to the first member that is in the quorum of the current store. Raises ProvisionError."""
    members = run.spec.with_role(Role.ETCD)
    why = [str(error) for error in await try_connect_hosts(run, members)]
    for transport in await with_newest_store(
        [run.transport(host) for host in connected_members(run.spec, run.transports)]
    ):
        if await etcd.is_in_quorum(transport):
            return transport
        why.append(f"{transport.host}: its member is not healthy")
    raise ProvisionError(
        "no etcd member is available for a snapshot",
        why="; ".join(why),
        next_step=f"See `{run.home.command('etcd status')}` for details. You can still restore from the data of a "
        "stopped member.",
    )
