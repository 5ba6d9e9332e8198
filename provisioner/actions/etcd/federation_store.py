"""Backs up and restores the store file of a federation on a single host, in the format of etcd snapshots."""

import asyncio
import inspect
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from cluster.clock import utc_now
from cluster.process.atomic_file import SHELL_FUNCTIONS, rename_durably
from cluster.snapshots import store_file
from cluster.snapshots.keep import Snapshot, file_name
from cluster.snapshots.seal import SnapshotLabel, opened, sealed
from provisioner.actions.etcd.restore import highest_revision
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import FEDERATION_UNITS
from provisioner.operations.units import stop_units
from provisioner.phases.connect import connect_hosts, locked_hosts, require_matching_clocks
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.start_control_plane import start_control_plane
from provisioner.run import Run
from provisioner.snapshots.check import check_snapshot
from provisioner.snapshots.fetch import fetch_file
from provisioner.snapshots.keys import ensure_keys, private_key
from provisioner.transports.base import CommandResult, Transport, file_chunks

STORE = "/var/lib/hanse-federation/store.db"
_COPY = f"{STORE}.copy"
_UPLOAD = 'umask 077; cat > "$1.restoring" && chown hanse-federation: "$1.restoring" && sync "$1.restoring"'
_SWAP = f"""{SHELL_FUNCTIONS}
set -eu
if [ -e "$1" ]; then
    rm -f "$1.replaced-wal"; mv "$1" "$1.replaced"
fi
[ ! -e "$1-wal" ] || mv "$1-wal" "$1.replaced-wal"
rename_durably "$1.restoring" "$1"
"""


async def back_up_store(run: Run) -> Snapshot:
    """Copy the store while it is in use, verify the copy here, and encrypt it. Raises ProvisionError."""
    [host] = run.spec.hosts
    await connect_hosts(run, [host], booting=False)
    await require_matching_clocks(run, [host])
    with tempfile.TemporaryDirectory(dir=run.home.path) as scratch:
        copy = Path(scratch, "store.db")
        revision = await download_store(run.transport(host), copy)
        return await write_snapshot(run, copy, revision)


async def write_snapshot(run: Run, copy: Path, revision: int) -> Snapshot:
    """Encrypt a copy that is in a scratch directory of the state, and keep it with the snapshots."""
    taken = utc_now()
    label = SnapshotLabel(run.spec.name, revision, 0, taken.isoformat(timespec="seconds"))
    partial, target = copy.with_name("sealed"), run.home.snapshots / file_name(run.spec.name, taken, revision)
    await asyncio.to_thread(_write, partial, sealed(file_chunks(copy), ensure_keys(run.home.pki), label))
    await asyncio.to_thread(run.home.checkpoint)  # colleagues need a new key to open the snapshot
    run.home.snapshots.mkdir(mode=0o700, exist_ok=True)
    await asyncio.to_thread(rename_durably, partial, target)
    return Snapshot(target, run.spec.name, taken, revision)


async def restore_store(run: Run, snapshot: Path) -> None:
    """Replace the store and restart the services. The snapshot is verified first. Raises ProvisionError."""
    await asyncio.to_thread(check_snapshot, run.home, snapshot)
    [host] = run.spec.hosts
    await connect_hosts(run, [host], booting=False)
    transport = run.transport(host)
    async with locked_hosts(run, [host]):
        with run.progress.phase("Restore the store"), tempfile.TemporaryDirectory(dir=run.home.path) as scratch:
            try:
                revision = await download_store(transport, Path(scratch, "present.db"))
            except ProvisionError as error:
                run.progress.line(f"the present store cannot be read: {error.why}", host.name)
                revision = highest_revision(run.home)
            copy = Path(scratch, "store.db")
            await asyncio.to_thread(_write, copy, opened(snapshot, private_key(run.home.pki)))
            await seal(copy, above=revision)
            _check(
                transport, await transport.stream_in(["sh", "-c", _UPLOAD, "sh", STORE], file_chunks(copy)), "upload"
            )
            await stop_units(transport, FEDERATION_UNITS[::-1])
            _check(transport, await transport.run(["sh", "-c", _SWAP, "sh", STORE], once=True), "replace")
            await gather_facts(run, [host])
            await start_control_plane(run)


async def download_store(transport: Transport, copy: Path) -> int:
    """Download a consistent copy of the store and return its revision."""
    suffixes: Sequence[str] = ("", store_file.LOG)
    argv = ["sh", "-c", 'umask 077; exec python3 -c "$@"', "sh", inspect.getsource(store_file), STORE, _COPY]
    try:
        _check(transport, await transport.run(argv), "copy")
        for suffix in suffixes:
            size = _check(transport, await transport.run(["stat", "-c", "%s", _COPY + suffix]), "copy")
            await fetch_file(transport, _COPY + suffix, Path(f"{copy}{suffix}"), int(size))
    finally:
        await transport.run(["rm", "-f", *(_COPY + suffix for suffix in suffixes)])
    return await seal(copy)


async def seal(copy: Path, above: int | None = None) -> int:
    try:
        return await asyncio.to_thread(store_file.seal_copy, copy, above=above)
    except OSError as error:
        raise ProvisionError(
            "the federation's store is not usable", why=str(error), next_step="Restore an earlier backup."
        ) from error


def _check(transport: Transport, result: CommandResult, verb: str) -> str:
    next_step = "Check the free space in /var/lib on the host, then run again."
    return result.checked(f"cannot {verb} the federation's store", next_step, transport.host)


def _write(path: Path, pieces: Iterator[bytes]) -> None:
    path.touch(mode=0o600)
    with path.open("wb") as file:
        file.writelines(pieces)
