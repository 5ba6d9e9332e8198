"""Give the etcd hosts the encrypted state, and let them upload it. The caller holds the cluster lock."""

import asyncio
import dataclasses
from collections.abc import Mapping

from cluster.snapshots.offsite.layout import StateFile
from inventory.model import Role
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.machines.base import MachineState
from provisioner.operation_record import Move, Restore, read_operation
from provisioner.operations import host_offsite
from provisioner.operations.host_offsite import HostCopy
from provisioner.phases.connect import connect_reachable_hosts, disconnect
from provisioner.phases.offsite import state as stored
from provisioner.releases import read_release_state, record_contents
from provisioner.run import Run
from provisioner.sharing.archive import read_files
from provisioner.state import ClusterHome


async def send_new_keys(run: Run) -> None:
    """Call this before hosts get files: a snapshot must not depend on a key that the bucket lacks."""
    sent = stored.read_value(run.home, "sent-keys") if _can_send(run) else ""
    if sent and sent != stored.keys_digest(read_files(run.home)):
        await _upload_or_warn(run)


async def send_changed_state(run: Run) -> None:
    """Call this at the end of a command."""
    if _can_send(run) and await asyncio.to_thread(_has_changed, run.home):
        with run.progress.phase("Update the off-site copy"):
            await _upload_or_warn(run)
        if not stored.is_key_saved(run.home):
            command = f"{run.home.command('etcd recovery-key')} FILE"
            run.progress.line(f"warning: the off-site copy is useless without the recovery key; run `{command}`")


def _has_changed(home: ClusterHome) -> bool:
    record_contents(home)
    files, sent = read_files(home), (stored.read_value(home, "sent"), stored.read_value(home, "sent-keys"))
    return sent != (stored.state_digest(files), stored.keys_digest(files))


def _can_send(run: Run) -> bool:
    return bool(run.spec.etcd.offsite and run.spec.with_role(Role.ETCD)) and not _is_restoring(run)


def _is_restoring(run: Run) -> bool:
    return bool(read_operation(run.home, Move) or read_operation(run.home, Restore))


async def _upload_or_warn(run: Run) -> None:
    """An unreachable bucket must not prevent a repair. `provision status` keeps reporting it."""
    try:
        await upload_now(run)
    except ProvisionError as error:
        run.progress.line(f"warning: {error.what}: {error.why}", error.host)


async def upload_now(run: Run) -> None:
    """Send the state, and upload it with a new snapshot. Hosts that last failed try again. Raises ProvisionError."""
    own, members = dataclasses.replace(run, transports=dict(run.transports)), run.spec.with_role(Role.ETCD)
    machines = await asyncio.to_thread(run.provider.observe, members)
    try:
        await connect_reachable_hosts(own, [host for host in members if machines[host.name] is MachineState.RUNNING])
        reached = [host for host in members if host.name in own.transports]
        reports = await for_each(reached, lambda host: host_offsite.read_host_copy(own.transport(host)))
        copies = {name: copy for name, copy in reports.items() if copy}
        await _send_state(own, copies)
        for name in [name for name, copy in copies.items() if copy.report.error] or list(copies)[:1]:
            if why := await host_offsite.upload(own.transports[name]):
                next_step = "Check `etcd.offsite` in the inventory and the host's access to the bucket, then run again."
                raise ProvisionError("the off-site copy was not updated", why=why, next_step=next_step, host=name)
    finally:
        if opened := [host for host in members if host.name not in run.transports]:
            await disconnect(own, opened)


async def _send_state(run: Run, copies: Mapping[str, HostCopy]) -> None:
    home, releases = run.home, read_release_state(run.home)
    if not copies or releases is None or _is_restoring(run):
        raise ProvisionError(
            "the off-site copy was not updated",
            why="the cluster is not complete" if copies else "no reachable etcd host is set up to upload it",
            next_step=f"Follow the advice of `{home.command('status')}`.",
        )
    if not stored.directory_of(home):
        stored.start_series(home)
        await asyncio.to_thread(home.checkpoint)
    serials = [
        int(stored.read_value(home, "serial") or 0),
        *(copy.state.serial for copy in copies.values() if copy.state),
    ]
    serial = max(serials) + 1
    stored.write_value(home, "serial", str(serial))
    await asyncio.to_thread(record_contents, home)
    files = read_files(home)
    state = StateFile(serial, stored.directory_of(home), releases.current.digest, stored.state_digest(files))
    content = stored.encrypt_state(home, files)
    for name, copy in copies.items():
        await host_offsite.store_state(run.transports[name], state, content, copy.state)
    stored.write_value(home, "sent-keys", stored.keys_digest(files))
    stored.write_value(home, "sent", state.digest if len(copies) == len(run.spec.with_role(Role.ETCD)) else "")
