"""
`provision etcd snapshot --verify`: test-restore each snapshot in a scratch etcd on a member's host and count its
objects. The cluster is not changed.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from cluster.snapshots.keep import Snapshot
from cluster.snapshots.programs import EtcdPrograms
from cluster.snapshots.seal import SealError, SnapshotLabel, opened
from cluster.stored_formats import NewerFormatError
from cluster.wording import pluralize
from provisioner.actions.etcd.snapshot import healthy_member
from provisioner.errors import ProvisionError
from provisioner.operations import etcd
from provisioner.operations.scratch_etcd import PEERS, scratch_etcd
from provisioner.run import Run
from provisioner.snapshots.check import verified_label
from provisioner.snapshots.keys import private_key
from provisioner.transports.base import Transport

_FOLDER = "/var/lib/etcd/verifying"
_FILE = "/var/lib/hanse/snapshots/verifying.db"


@dataclass(frozen=True, slots=True)
class Verified:
    """The result for one snapshot. `wrong` is empty if it can be restored."""

    name: str
    label: SnapshotLabel | None = None
    wrong: str = ""


async def verify_snapshots(run: Run, snapshots: Sequence[Snapshot]) -> list[Verified]:
    """
    Verify the snapshots in order. Raises ProvisionError if there is no healthy member whose host can run the test.
    """
    key = private_key(run.home.pki)
    transport = await healthy_member(run)
    results = []
    with run.progress.phase("Verify snapshots"):
        for snapshot in snapshots:
            verified = await _verify(run, transport, snapshot, key)
            objects = verified.label.objects if verified.label else 0
            reported = verified.wrong or f"valid: {pluralize(objects, 'object')}"
            run.progress.line(f"{snapshot.name}: {reported}")
            results.append(verified)
    return results


async def _verify(run: Run, transport: Transport, snapshot: Snapshot, key: bytes) -> Verified:
    try:
        label = await asyncio.to_thread(verified_label, snapshot.path, key, snapshot.name)
        if label.cluster != run.spec.name:
            return Verified(snapshot.name, label, f"it belongs to cluster {label.cluster}")
        objects = await _objects(run, transport, snapshot, key)
    except (SealError, NewerFormatError) as error:
        return Verified(snapshot.name, None, str(error))
    except ProvisionError as error:
        return Verified(snapshot.name, None, f"{error.what}: {error.why}")
    if objects != label.objects:
        return Verified(snapshot.name, label, f"it contains {pluralize(objects, 'object')}, expected {label.objects}")
    return Verified(snapshot.name, label)


async def _objects(run: Run, transport: Transport, snapshot: Snapshot, key: bytes) -> int:
    try:
        await etcd.receive_snapshot(transport, _FILE, opened(snapshot.path, key))
        await transport.run(["rm", "-rf", _FOLDER])
        argv = EtcdPrograms().on_files(
            "snapshot",
            "restore",
            _FILE,
            f"--data-dir={_FOLDER}",
            f"--initial-cluster=default={PEERS}",
            f"--initial-advertise-peer-urls={PEERS}",
        )
        await etcd.run_checked(transport, argv, "restore the snapshot", once=True)
        async with scratch_etcd(transport, _FOLDER, quota_bytes=2 * run.spec.etcd.quota_bytes) as endpoint:
            return await etcd.count_objects(transport, endpoint=endpoint)
    finally:
        await transport.run(["rm", "-rf", _FILE, _FOLDER])
