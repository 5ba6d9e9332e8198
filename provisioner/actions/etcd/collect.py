"""
`provision etcd snapshot --collect`: copy the hosts' automatic snapshots to this machine and to S3.

It only reads from the hosts, and etcd need not be running. Each snapshot is decrypted locally to verify it.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import settings
from cluster.snapshots.keep import Snapshot, in_order, snapshots_in, surplus
from cluster.snapshots.seal import SealError
from inventory.model import Role
from provisioner.actions.etcd.snapshot import prune_local_snapshots
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.operations.host_snapshots import HostSnapshots, read_host_snapshots
from provisioner.phases.connect import connect_reachable_hosts
from provisioner.run import Run
from provisioner.snapshots.check import verified_label
from provisioner.snapshots.fetch import fetch_file
from provisioner.snapshots.keys import private_key
from provisioner.snapshots.s3 import S3Folder
from provisioner.state_files import known_format


@dataclass(frozen=True, slots=True)
class Collected:
    """The result of a collection. `wrong` has the error of each unusable snapshot."""

    fetched: tuple[Snapshot, ...]
    stored: tuple[str, ...]
    """Names of the snapshots uploaded to S3."""
    wrong: Mapping[str, str]


async def snapshots_on_hosts(run: Run) -> Mapping[str, HostSnapshots]:
    """Return the snapshots of each reachable host, by host name, and report unreachable hosts."""
    members = run.spec.with_role(Role.ETCD)
    await connect_reachable_hosts(run, [host for host in members if host.name not in run.transports])
    reachable = [host for host in members if host.name in run.transports]
    return await for_each(reachable, lambda host: read_host_snapshots(run.transport(host), run.spec.name))


async def collect_snapshots(run: Run, *, keep: int, bucket: S3Folder | None = None) -> Collected:
    """
    Collect snapshots so that `keep` of them are on this machine and in the bucket. The caller holds the lock.

    Raises:
        InventoryError: The decryption key is missing.
        ProvisionError: No host is reachable, or the S3 upload fails.
    """
    private_key(run.home.pki)
    with run.progress.phase("Collect snapshots"):
        on_hosts = await snapshots_on_hosts(run)
        if not on_hosts:
            raise ProvisionError(
                "cannot collect snapshots",
                why="no etcd host is reachable",
                next_step=f"`provision etcd snapshot --list {run.spec.name}` lists the local snapshots.",
            )
        fetched, failures = [], {}
        for snapshot in missing_snapshots(snapshots_in(run.home.snapshots), _flatten_snapshots(on_hosts), keep):
            try:
                fetched.append(await fetch_from_host(run, on_hosts, snapshot.name))
                run.progress.line(f"collected and verified {snapshot.name}")
            except ProvisionError as error:
                failures[snapshot.name] = f"{error.what}: {error.why}"
                run.progress.line(f"cannot collect {snapshot.name}: {failures[snapshot.name]}", error.host)
        prune_local_snapshots(run, keep)
        stored = await asyncio.to_thread(_store, run, bucket, keep) if bucket is not None else ()
    return Collected(tuple(fetched), stored, failures)


def missing_snapshots(local: Sequence[Snapshot], elsewhere: Iterable[Snapshot], keep: int) -> list[Snapshot]:
    """Return the snapshots that exist only elsewhere and that retention would keep, oldest first. Pure."""
    names = {snapshot.name for snapshot in local}
    others = {snapshot.name: snapshot for snapshot in elsewhere if snapshot.name not in names}
    everything = in_order([*local, *others.values()])
    gone = {snapshot.name for snapshot in surplus(everything, keep)}
    return [snapshot for snapshot in everything if snapshot.name in others and snapshot.name not in gone]


async def newest_or_named(run: Run, wanted: str) -> Snapshot | None:
    """
    Return the named snapshot, or the newest if no name is given, downloading it from a host if needed.

    Returns None if neither this machine nor a reachable host has one. Raises ProvisionError if the download is
    incomplete.
    """
    local = snapshots_in(run.home.snapshots)
    on_hosts = await snapshots_on_hosts(run)
    # For equal names, the local copy sorts last.
    candidates = [
        snapshot for snapshot in in_order([*_flatten_snapshots(on_hosts), *local]) if wanted in ("", snapshot.name)
    ]
    if not candidates or candidates[-1] in local:
        return candidates[-1] if candidates else None
    run.progress.line(f"fetch {candidates[-1].name}")
    return await fetch_from_host(run, on_hosts, candidates[-1].name)


async def fetch_from_host(run: Run, on_hosts: Mapping[str, HostSnapshots], name: str) -> Snapshot:
    """Download and verify a snapshot, and store it in the cluster's directory. Raises ProvisionError."""
    host, snapshot, size = next(
        (host, candidate, size)
        for host, host_snapshots in on_hosts.items()
        for candidate, size in host_snapshots.sizes.items()
        if candidate.name == name
    )
    key = private_key(run.home.pki)

    def check(file: Path) -> None:
        try:
            with known_format():
                label = verified_label(file, key, name)
        except SealError as error:
            raise _unusable(host, name, str(error)) from error
        if label.cluster != snapshot.cluster:
            raise _unusable(host, name, f"it belongs to cluster {label.cluster}")

    target = run.home.snapshots / name
    await fetch_file(run.transports[host], str(snapshot.path), target, size, check=check)
    return replace(snapshot, path=target)


def _unusable(host: str, name: str, why: str) -> ProvisionError:
    return ProvisionError(
        f"{name} cannot be used",
        why=why,
        host=host,
        next_step=f"Delete it on the host ({settings.SNAPSHOT_DIR}/{name}) and check the host's disk.",
    )


def _flatten_snapshots(on_hosts: Mapping[str, HostSnapshots]) -> Iterator[Snapshot]:
    return (snapshot for host_snapshots in on_hosts.values() for snapshot in host_snapshots.sizes)


def _store(run: Run, bucket: S3Folder, keep: int) -> tuple[str, ...]:
    """Upload missing snapshots. Runs in a thread, because the S3 client is blocking."""
    wanted = missing_snapshots(bucket.snapshots(run.spec.name), snapshots_in(run.home.snapshots), keep)
    for snapshot in wanted:
        bucket.put(snapshot.path)
        run.progress.line(f"uploaded {snapshot.name} to {bucket}")
    bucket.prune(run.spec.name, keep)
    return tuple(stored.name for stored in wanted)
