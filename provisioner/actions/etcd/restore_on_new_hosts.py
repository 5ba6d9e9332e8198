"""
`provision etcd restore-on-new-hosts`: rebuild a cluster on other hosts from a snapshot and the local state.

The CAs, the token signing and Secret encryption keys, and the inventory are in the cluster's directory under
$HANSE_HOME; everything else is in the snapshot. The new hosts first form an empty cluster with the same CAs, which is
then restored from the snapshot. Nodes of the lost hosts are deleted so that their Pods are re-created elsewhere.
"""

import asyncio
import contextlib
import dataclasses
import hashlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from cluster.api import resources
from cluster.machinery.status_errors import NotFound
from cluster.stored_formats import MOVE, Content
from inventory.model import Provider, Role
from provisioner.actions.action_log import admin_client
from provisioner.actions.cluster.apply import apply_cluster
from provisioner.actions.cluster.cloud import record_with_endpoints
from provisioner.actions.describe import describe_record, free_subnet
from provisioner.actions.etcd.restore import check_snapshot, restore_etcd, resume_or_start_restore, unfinished_restore
from provisioner.actions.inventory_file import InventoryFile, read_inventory
from provisioner.errors import HostUnreachableError, InventoryError
from provisioner.execution.fan_out import for_each
from provisioner.operations.api_probe import operator_tls, readiness
from provisioner.operations.units import restart_units
from provisioner.phases.connect import connect_hosts
from provisioner.phases.join_nodes import delete_replaced_nodes, wait_nodes_ready
from provisioner.phases.require_dead import login_responses
from provisioner.progress import Progress
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord, record_of
from provisioner.state_files import read_stored, write_stored


@dataclasses.dataclass(frozen=True, slots=True)
class Move:
    """A move from old to new hosts, with the snapshot to restore."""

    before: ClusterRecord
    after: ClusterRecord
    snapshot: str
    """File name."""
    begun: bool
    """Whether an earlier, unfinished run started the move."""


def planned_move(
    home: ClusterHome, record: ClusterRecord, inventory: Path | InventoryFile | None, snapshot: Path
) -> Move:
    """
    Return the move. Changes nothing. The same command returns the same move until it is finished.

    Raises:
        InventoryError: The options do not match the cluster.
    """
    makes_machines = Provider(record.provider).makes_machines
    if makes_machines != (inventory is None):
        raise InventoryError(
            "--inventory cannot be used with machines that Hanse creates" if makes_machines else "no hosts specified",
            why="their addresses are assigned automatically"
            if makes_machines
            else "the new hosts must be listed in an inventory file",
            next_step="Remove --inventory." if makes_machines else "Specify it with --inventory FILE.",
        )
    wanted = hashlib.sha256(read_inventory(inventory).text.encode()).hexdigest() if inventory else ""
    if (reported := _read_note(home)) is not None and (reported["snapshot"], reported["inventory"]) == (
        snapshot.name,
        wanted,
    ):
        return Move(record_of(reported["before"]), record_of(reported["after"]), snapshot.name, begun=True)
    if inventory is not None:
        after = dataclasses.replace(
            record,
            inventory=read_inventory(inventory).text,
            inventory_name=read_inventory(inventory).source,
            absent=(),
            roles={},
            quorum_formed=False,
        )
    elif record.cloud is not None:
        cloud = dataclasses.replace(record.cloud, addresses={}, generation=record.cloud.generation + 1)
        after = dataclasses.replace(record, cloud=cloud, quorum_formed=False)
    else:
        networks = describe_record(home, record).network
        after = dataclasses.replace(record, subnet=free_subnet(home, networks, record.subnet), quorum_formed=False)
    return Move(record, after, snapshot.name, begun=False)


def begun_with(home: ClusterHome) -> str:
    """Return the snapshot file name of an unfinished move, or "" if there is none."""
    note = _read_note(home)
    return str(note["snapshot"]) if note else ""


async def require_old_hosts_down(old: Run) -> None:
    """
    Raise InventoryError if an old apiserver still serves or an old host responds.

    Otherwise there would be two copies of the cluster, or unexamined data on the old hosts would be lost.
    """
    tls = operator_tls(old.home.pki)
    ready = await asyncio.gather(*(readiness(url, tls) for url in old.spec.api_urls))
    for url, problem in zip(old.spec.api_urls, ready, strict=True):
        if not problem:
            raise InventoryError(
                f"cluster {old.spec.name} is still running",
                why=f"{url} reports that it is ready",
                next_step="Restore it in place (`provision etcd restore`), or shut down the old hosts "
"permanently first.",
            )  # fmt: skip
    responses: dict[str, str] = {}
    with contextlib.suppress(HostUnreachableError):  # the route to the hosts may be lost too
        responses = await login_responses(old, old.spec.hosts)
    if alive := [f"{name}: {message}" for name, message in responses.items() if message]:
        raise InventoryError(
            f"not every host of {old.spec.name} is lost", why="; ".join(alive),
            next_step=f"`provision etcd collect {old.spec.name}` copies their snapshots to this machine, and "
f"`provision etcd restore` recovers the cluster on them. To replace them, shut them down permanently first.",
        )  # fmt: skip


def note_move(home: ClusterHome, move: Move, inventory: Path | InventoryFile | None) -> None:
    """Record the move so that the same command resumes it."""
    wanted = hashlib.sha256(read_inventory(inventory).text.encode()).hexdigest() if inventory else ""
    note = {
        "snapshot": move.snapshot,
        "inventory": wanted,
        "before": dataclasses.asdict(move.before),
        "after": dataclasses.asdict(move.after),
    }
    write_stored(_note(home), MOVE, note)


async def leave_old_hosts(old: Run, move: Move, inventory: Path | InventoryFile | None) -> None:
    """Switch the record to the new hosts. Machines that Hanse created are deleted; other hosts are treated as lost."""
    home = old.home
    if not move.begun:
        note_move(home, move, inventory)
    now = home.read_record()
    if now is not None and _place(now) == _place(move.after):
        return  # an earlier run did this, and the new hosts may already have a quorum
    if move.before.cloud is not None:
        with old.progress.phase("Remove the old machines"):
            await old.provider.remove(old.spec.hosts, old.progress.line)
    elif Provider(move.before.provider).is_local:
        with old.progress.phase("Remove the old machines"):
            await old.provider.destroy(old.progress.line)
    (home.path / "laid_down.json").unlink(missing_ok=True)
    for host in old.spec.hosts:
        await asyncio.to_thread(home.forget_host, host.name)
    home.write_record(move.after)


def _place(record: ClusterRecord) -> ClusterRecord:
    """Return the record without the values that are known only once the hosts exist."""
    cloud = dataclasses.replace(record.cloud, addresses={}, load_balancer="") if record.cloud else None
    return dataclasses.replace(record, quorum_formed=False, cloud=cloud)


async def with_endpoints(home: ClusterHome, move: Move, progress: Progress) -> Move:
    """Return the move with the masters' public cloud addresses. Call it after `leave_old_hosts`."""
    now = home.read_record()
    if now is None or now.cloud is None:
        return move
    record = await record_with_endpoints(home, now, progress)
    home.write_record(record)
    return dataclasses.replace(move, after=dataclasses.replace(record, quorum_formed=move.after.quorum_formed))


async def restore_on_new_hosts(run: Run, move: Move, snapshot: Path) -> Sequence[str]:
    """
    Restore the cluster on the new hosts of `run`, and return the names of the deleted Nodes.

    The caller holds the cluster lock. The same command resumes an interrupted run.
    """
    if unfinished_restore(run.home) is None:
        await apply_cluster(run, move.after)
    await restore_etcd(run, snapshot, resume_or_start_restore(run, snapshot))
    with run.progress.phase("Reconcile Nodes"):
        nodes = run.spec.with_role(Role.NODE)
        await connect_hosts(run, nodes, booting=False)
        # They registered with the empty cluster that the restore replaced.
        await for_each(nodes, lambda host: restart_units(run.transport(host), ("kubelet", "kube-proxy")))
        gone = await _delete_vanished(run)
    _note(run.home).unlink(missing_ok=True)
    return gone


async def _delete_vanished(run: Run) -> list[str]:
    names = {host.name for host in run.spec.hosts}
    async with admin_client(run) as client:
        await delete_replaced_nodes(client, run.provider.provider_ids)
        listed = await client.list(resources.NODES)
        gone = [node["metadata"]["name"] for node in listed["items"] if node["metadata"]["name"] not in names]
        for name in gone:
            run.progress.line("deleting the Node, because the host is no longer part of the cluster", name)
            try:
                await client.delete(resources.NODES, name)
            except NotFound:
                continue
        await wait_nodes_ready(client, run.spec)
    return gone


def check_before(run: Run, snapshot: Path) -> None:
    """Run all checks that are possible before changing anything. Raises InventoryError."""
    check_snapshot(run.home, snapshot)
    if missing := [name for name in ("ca.key", "sa.key") if not (run.home.pki / name).exists()]:
        raise InventoryError(
            "the cluster's local state is incomplete",
            why=f"{run.home.pki} lacks {', '.join(missing)}",
            next_step="Restore the cluster's entire state directory from your backup.",
        )


def _note(home: ClusterHome) -> Path:
    return home.path / "moving.json"


def _read_note(home: ClusterHome) -> Mapping[str, Any] | None:
    return read_stored(
        _note(home),
        MOVE,
        _parse_note,
        next_step="Restore the file, or remove it and start the restore again.",
    )


def _parse_note(reported: Content) -> Content:
    return {key: reported[key] for key in ("snapshot", "inventory", "before", "after")}
