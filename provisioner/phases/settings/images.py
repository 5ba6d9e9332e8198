"""
Import image archives into the nodes' container runtime.

The images of the inventory's `image_archives` are pinned, which exempts them from garbage collection. A file for each
archive, next to containerd's data, records that it was imported and lists its images.
"""

import asyncio
import functools
from collections.abc import Sequence
from pathlib import Path

from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.errors import InventoryError
from provisioner.execution.fan_out import for_each
from provisioner.facts.collect_facts import PRELOADED_IMAGES
from provisioner.phases.settings.files import local_path
from provisioner.phases.settings.image_archive import ImageArchive, read_archive
from provisioner.run import Run
from provisioner.transports.base import CommandResult, Transport

_CTR = ("/opt/hanse/current/bin/ctr", "--namespace", "k8s.io", "images")
_PIN = "io.cri-containerd.pinned"
_RECORD = 'mkdir -p "$1" && cat > "$1/.new" && mv "$1/.new" "$1/$2"'


def wanted_archives(spec: ClusterSpec) -> list[ImageArchive]:
    """Return the inventory's archives. Raises InventoryError. Blocks while it reads them for the first time."""
    return [_read_once(local_path(spec, name)) for name in spec.settings.image_archives]


async def pending_images(run: Run) -> dict[str, list[str]]:
    """Return host name -> a description of each change that `preload_images` would make."""
    archives = await _readable_archives(run)
    if archives is None:
        return {}
    return {
        host.name: [
            *(f"import {archive.path.name}" for archive in _missing(run, host, archives)),
            *(f"unpin {', '.join(images)}" for images in _unwanted(run, host, archives).values()),
        ]
        for host in run.spec.with_role(Role.NODE)
    }


async def preload_images(run: Run) -> None:
    """Import and pin new archives, and unpin the images of archives that are no longer listed."""
    archives = await _readable_archives(run)
    if archives is None:
        return
    kept = {image for archive in archives for image in archive.images}

    async def one(host: HostSpec) -> None:
        transport = run.transport(host)
        for archive in _missing(run, host, archives):
            run.progress.line(f"import {archive.path.name}", host.name)
            await import_archive(transport, archive)
            for image in archive.images:
                _require(transport, await transport.run([*_CTR, "label", image, f"{_PIN}=pinned"]), f"pin {image}")
            argv = ["sh", "-c", _RECORD, "sh", PRELOADED_IMAGES, archive.digest]
            _require(transport, await transport.run(argv, stdin="\n".join(archive.images).encode()), "record an import")
        for digest, images in _unwanted(run, host, archives).items():
            for image in sorted(set(images) - kept):
                result = await transport.run([*_CTR, "label", image, f"{_PIN}="])
                if "not found" not in result.stderr:
                    _require(transport, result, f"unpin {image}")
            _require(transport, await transport.run(["rm", "-f", f"{PRELOADED_IMAGES}/{digest}"]), "record a removal")

    await for_each(run.spec.with_role(Role.NODE), one)


async def import_archive(transport: Transport, archive: ImageArchive) -> None:
    """Stream an archive into containerd. Raises ProvisionError."""
    _require(transport, await transport.stream_in([*_CTR, "import", "-"], archive.chunks()), f"import {archive.path}")


async def _readable_archives(run: Run) -> list[ImageArchive] | None:
    """Return None if an archive is not on this machine, so that the cluster can be repaired without it."""
    try:
        return await asyncio.to_thread(wanted_archives, run.spec)
    except InventoryError as error:
        run.progress.line(f"warning: leaving the preloaded images unchanged: {error.what}: {error.why}")
        return None


@functools.cache
def _read_once(path: Path) -> ImageArchive:
    return read_archive(path)


def _missing(run: Run, host: HostSpec, archives: Sequence[ImageArchive]) -> list[ImageArchive]:
    return [archive for archive in archives if archive.digest not in run.facts_of(host).preloaded_images]


def _unwanted(run: Run, host: HostSpec, archives: Sequence[ImageArchive]) -> dict[str, Sequence[str]]:
    digests = {archive.digest for archive in archives}
    return {digest: images for digest, images in run.facts_of(host).preloaded_images.items() if digest not in digests}


def _require(transport: Transport, result: CommandResult, what: str) -> None:
    next_step = "Check that containerd runs and that the image is for the host's architecture, then run again."
    result.checked(f"cannot {what}", next_step, transport.host)
