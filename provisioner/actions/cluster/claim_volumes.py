"""Cloud disks of PersistentVolumeClaims at cluster deletion. By default they are kept and listed with their cost."""

import asyncio
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.stored_formats import CLAIMED_VOLUMES, Content
from provisioner.actions.admin_client import admin_client
from provisioner.machines.cloud.driver import Volume
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.run import Run
from provisioner.state_files import read_stored, write_stored

API_TIMEOUT = 10.0  # seconds; the API may be down


@dataclass(frozen=True, slots=True)
class Claimed:
    """The cluster's information about a disk."""

    claim: str
    is_kept: bool
    """Whether its PersistentVolume is retained after the claim is deleted."""


def claimed(volumes: list[Object]) -> dict[str, Claimed]:
    """Return the claim of each disk, by cloud disk ID. Pure."""
    by_handle = {}
    for volume in volumes:
        handle = (volume["spec"].get("csi") or {}).get("volumeHandle")
        holder = volume["spec"].get("claimRef") or {}
        if handle:
            claim = "/".join(filter(None, (holder.get("namespace"), holder.get("name"))))
            by_handle[handle] = Claimed(claim, volume["spec"].get("persistentVolumeReclaimPolicy") != "Delete")
    return by_handle


def is_deletable(volume: Volume, known: Mapping[str, Claimed]) -> bool:
    """Return whether --delete-volumes may delete the disk: it certainly belongs to this cluster and is not retained."""
    return not known[volume.id].is_kept if volume.id in known else volume.is_owned


async def find_claimed(run: Run) -> Mapping[str, Claimed] | None:
    """
    Read the claimed disks from the API and store them, so that a resumed run has them after the machines are deleted.

    Returns None if the API was already down, in which case the disks to retain are unknown.
    """
    note = run.home.path / "claimed-volumes.json"
    if not (run.home.path / "admin.conf").exists():
        return {}
    try:
        async with asyncio.timeout(API_TIMEOUT), admin_client(run) as client:
            volumes = claimed((await client.list(resources.named("persistentvolumes"))).get("items") or [])
    except (ApiError, TimeoutError, OSError):
        return read_stored(
            note, CLAIMED_VOLUMES, _parse_recorded_claims, next_step="Remove the file; all disks are then kept."
        )
    record_claims(note, volumes)
    return volumes


def record_claims(path: Path, claims: Mapping[str, Claimed]) -> None:
    write_stored(path, CLAIMED_VOLUMES, {"volumes": {disk: asdict(claim) for disk, claim in claims.items()}})


def _parse_recorded_claims(reported: Content) -> dict[str, Claimed]:
    return {name: Claimed(**fields) for name, fields in reported["volumes"].items()}


async def clean_up_volumes(
    run: Run, machines: CloudMachines, reported: Mapping[str, Claimed] | None, *, delete: bool
) -> None:
    """
    Delete or list the disks after the machines are deleted, printing the cost of each disk that is kept.

    Args:
        told: The result of `find_claimed`.
    """
    known = reported or {}
    volumes = await asyncio.to_thread(machines.volumes, known.keys())
    if delete and reported is None and volumes:
        run.progress.line("warning: cannot read the reclaim policies from the API, so no volume is deleted")
    for volume in volumes:
        if delete and reported is not None and is_deletable(volume, known):
            await asyncio.to_thread(machines.delete_volume, volume.id, run.progress.line)
            continue
        claim = known[volume.id].claim if volume.id in known else volume.claim
        of_claim = f" of claim {claim}" if claim else ""
        size = ", ".join(filter(None, (f"{volume.gib} GiB", volume.cost)))
        run.progress.line(f"volume {volume.id}{of_claim} is kept: {size}")
