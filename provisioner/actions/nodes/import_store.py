"""Gives the new hosts of a federation the store file with which it ran on the operator's machine."""

import asyncio
import hashlib
import tempfile
from pathlib import Path

from cluster.snapshots import store_file
from inventory.model import HostSpec, Role
from provisioner.actions.etcd import restore
from provisioner.actions.etcd.federation_store import STORE, restore_store, seal, write_snapshot
from provisioner.actions.nodes.first_member import fill_member
from provisioner.execution.fan_out import for_each
from provisioner.operation_record import Restore, read_operation
from provisioner.operations import etcd
from provisioner.phases.connect import connect_hosts
from provisioner.run import Run
from provisioner.snapshots.fetch import fetch_file

_SCRATCH = "/var/lib/hanse/snapshots/importing"
_IS_RESTORED = (
    f"test -e {restore.DATA}/{restore.MARK} || {{ test -e {STORE}.replaced && ! test -e {STORE}.restoring; }}"
)


async def import_store(run: Run, file: Path) -> bool:
    """
    Turn the file into a snapshot, and restore that. Raises ProvisionError.

    Return False if the hosts already have a restored store. It may have later writes, so it is never replaced.
    """
    if (begun := read_operation(run.home, Restore)) is not None:
        await restore.restore_etcd(run, run.home.snapshots / begun.snapshot, begun, lacks_addons=True)
        return True
    await connect_hosts(run, run.spec.hosts, booting=False)
    marks = await for_each(run.spec.hosts, lambda host: run.transport(host).run(["sh", "-c", _IS_RESTORED]))
    if any(mark.exit_code == 0 for mark in marks.values()):
        return False
    members = run.spec.with_role(Role.ETCD)
    with run.progress.phase("Convert the store"), tempfile.TemporaryDirectory(dir=run.home.path) as scratch:
        copy = Path(scratch, "store.db")
        await asyncio.to_thread(store_file.copy_files, file, copy)
        revision = await seal(copy)
        if members:
            copy = await _as_etcd_snapshot(run, members[0], copy, revision)
        snapshot = (await write_snapshot(run, copy, revision)).path
    if members:
        await restore.restore_etcd(run, snapshot, restore.resume_or_start_restore(run, snapshot), lacks_addons=True)
    else:
        await restore_store(run, snapshot)
    return True


async def _as_etcd_snapshot(run: Run, host: HostSpec, store: Path, revision: int) -> Path:
    """Let a private etcd on the host write the keys. A snapshot is its database, followed by the SHA-256 of that."""
    transport, database, snapshot = run.transport(host), f"{_SCRATCH}/member/snap/db", store.with_name("etcd.db")
    try:
        await fill_member(run, host, store, _SCRATCH, revision, "Correct the cause, then run the command again.")
        size = await etcd.run_checked(transport, ["stat", "-c", "%s", database], "read the converted store")
        await fetch_file(transport, database, snapshot, int(size))
    finally:
        await transport.run(["rm", "-rf", _SCRATCH])
    with snapshot.open("r+b") as file:
        file.write(hashlib.file_digest(file, "sha256").digest())
    return snapshot
