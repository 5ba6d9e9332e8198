"""
`provision etcd collect`: copy the hosts' automatic snapshots to this machine and to S3, in case the hosts are lost.

It only reads from the hosts, and etcd need not be running. Each snapshot is decrypted locally to verify it.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import settings
from cluster.snapshots.keep import Snapshot, in_order, snapshots_in, surplus
from cluster.snapshots.seal import SealError, label_of, opened
from inventory.model import Role
from provisioner.actions.etcd.snapshot import prune_local_snapshots
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.operations.host_snapshots import HostSnapshots, read_host_snapshots
from provisioner.phases.connect import connect_reachable_hosts
from provisioner.run import Run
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
        found = await snapshots_on_hosts(run)
        if not found:
            raise ProvisionError(
                "cannot collect snapshots",
                why="no etcd host is reachable",
                next_step=f"`provision etcd snapshots {run.spec.name}` lists the local snapshots.",
            )
        fetched, wrong = [], {}
        for one in missing_snapshots(snapshots_in(run.home.snapshots), _flatten_snapshots(found), keep):
            try:
                fetched.append(await fetch_from_host(run, found, one.name))
                run.progress.line(f"collected and verified {one.name}")
            except ProvisionError as error:
                wrong[one.name] = f"{error.what}: {error.why}"
                run.progress.line(f"cannot collect {one.name}: {wrong[one.name]}", error.host)
        prune_local_snapshots(run, keep)
        stored = await asyncio.to_thread(_store, run, bucket, keep) if bucket is not None else ()
    return Collected(tuple(fetched), stored, wrong)


def missing_snapshots(here: Sequence[Snapshot], elsewhere: Iterable[Snapshot], keep: int) -> list[Snapshot]:
    """Return the snapshots that exist only elsewhere and that retention would keep, oldest first. Pure."""
    names = {one.name for one in here}
    others = {one.name: one for one in elsewhere if one.name not in names}
    everything = in_order([*here, *others.values()])
    gone = {one.name for one in surplus(everything, keep)}
    return [one for one in everything if one.name in others and one.name not in gone]


async def newest_or_named(run: Run, wanted: str) -> Snapshot | None:
    """
    Return the named snapshot, or the newest if no name is given, downloading it from a host if needed.

    Returns None if neither this machine nor a reachable host has one. Raises ProvisionError if the download is
    incomplete.
    """
    here = snapshots_in(run.home.snapshots)
    found = await snapshots_on_hosts(run)
    # For equal names, the local copy sorts last.
    candidates = [one for one in in_order([*_flatten_snapshots(found), *here]) if wanted in ("", one.name)]
    if not candidates or candidates[-1] in here:
        return candidates[-1] if candidates else None
    run.progress.line(f"fetch {candidates[-1].name}")
    return await fetch_from_host(run, found, candidates[-1].name)


async def fetch_from_host(run: Run, found: Mapping[str, HostSnapshots], name: str) -> Snapshot:
    """Download and verify a snapshot, and store it in the cluster's directory. Raises ProvisionError."""
    host, one, size = next(
        (host, one, size) for host, has in found.items() for one, size in has.sizes.items() if one.name == name
    )
    key = private_key(run.home.pki)

    def check(file: Path) -> None:
        try:
            with known_format():
                label = label_of(file, key)
                for _ in opened(file, key):
                    continue
        except SealError as error:
            raise _unusable(host, name, str(error)) from error
        if (label.cluster, label.revision) != (one.cluster, one.revision):
            raise _unusable(host, name, f"it belongs to cluster {label.cluster}, revision {label.revision}")

    target = run.home.snapshots / name
    await fetch_file(run.transports[host], str(one.path), target, size, check=check)
    return replace(one, path=target)


def _unusable(host: str, name: str, why: str) -> ProvisionError:
    return ProvisionError(
        f"{name} cannot be used",
        why=why,
        host=host,
        next_step=f"Delete it on the host ({settings.SNAPSHOT_DIR}/{name}) and check the host's disk.",
    )


def _flatten_snapshots(found: Mapping[str, HostSnapshots]) -> Iterator[Snapshot]:
    return (one for has in found.values() for one in has.sizes)


def _store(run: Run, bucket: S3Folder, keep: int) -> tuple[str, ...]:
    """Upload missing snapshots. Runs in a thread, because the S3 client is blocking."""
    wanted = missing_snapshots(bucket.snapshots(run.spec.name), snapshots_in(run.home.snapshots), keep)
    for one in wanted:
        bucket.put(one.path)
        run.progress.line(f"uploaded {one.name} to {bucket}")
    bucket.prune(run.spec.name, keep)
    return tuple(one.name for one in wanted)
