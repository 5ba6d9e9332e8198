"""
Import image archives into the nodes' container runtime.

The images of the inventory's `image_archives` are pinned, which exempts them from garbage collection. A file for each
archive, next to containerd's data, records that it was imported and lists its images. An archive is imported again if
another program has removed one of them.
"""

import asyncio
import functools
import re
from collections.abc import Sequence
from pathlib import Path

from cluster.process.atomic_file import SHELL_FUNCTIONS
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.bundle.architectures import architecture_of
from provisioner.errors import InventoryError
from provisioner.execution.fan_out import for_each
from provisioner.facts.collect_facts import PRELOADED_IMAGES
from provisioner.phases.settings.files import local_path
from provisioner.phases.settings.image_archive import ImageArchive, full_name, read_archive
from provisioner.run import Run
from provisioner.transports.base import CommandResult, Transport

_CTR = ("/opt/hanse/current/bin/ctr", "--namespace", "k8s.io", "images")
_PIN = "io.cri-containerd.pinned"
_RECORD = SHELL_FUNCTIONS + 'mkdir -p "$1" && cat > "$1/.new" && rename_durably "$1/.new" "$1/$2"'


def wanted_archives(spec: ClusterSpec) -> list[ImageArchive]:
    """Return the inventory's archives. Raises InventoryError. Blocks while it reads them for the first time."""
    return [_read_once(local_path(spec, name)) for name in spec.settings.image_archives]


async def pending_images(run: Run) -> dict[str, list[str]]:
    """Return host name -> a description of each change that `preload_images` would make."""
    archives = await _readable_archives(run)
    if archives is None:
        return {}
    missing = await for_each(run.spec.with_role(Role.NODE), lambda host: _missing(run, host, archives))
    return {
        host.name: [
            *(f"import {archive.path.name}" for archive in missing[host.name]),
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
        for archive in await _missing(run, host, archives):
            run.progress.line(f"import {archive.path.name}", host.name)
            await import_archive(run, host, archive)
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


async def import_archive(run: Run, host: HostSpec, archive: ImageArchive) -> list[str]:
    """
    Stream an archive into containerd, and return the images that the host can run. Raises ProvisionError.

    containerd accepts an image for another architecture if the archive's index does not name it. That gets a warning.
    """
    transport, what = run.transport(host), f"import {archive.path}"
    # containerd's transfer service would record a layer before its files are on disk.
    _require(transport, await transport.stream_in([*_CTR, "import", "--local", "-"], archive.chunks()), what)
    for name in archive.short_names:
        _require(transport, await transport.run([*_CTR, "tag", "--force", name, full_name(name)]), what)
    stored = architectures_by_image(_require(transport, await transport.run([*_CTR, "list"]), "list the images"))
    if absent := [image for image in archive.images if image not in stored]:
        _require(transport, CommandResult(1, "", f"containerd does not have {', '.join(absent)} afterwards"), what)
    own = architecture_of(run.facts_of(host).architecture)
    foreign = [image for image in archive.images if stored[image] and own not in stored[image]]
    for image in foreign:
        run.progress.line(f"warning: {image} is for {', '.join(stored[image])}, but this host is {own}", host.name)
    return [image for image in archive.images if image not in foreign]


def architectures_by_image(listing: str) -> dict[str, list[str]]:
    """Parse the output of `ctr images list`, whose columns are REF, TYPE, DIGEST, SIZE, PLATFORMS and LABELS."""
    rows = [line.partition(" ") for line in listing.splitlines()[1:]]
    return {name: re.findall(r"[ ,]linux/(\w+)", rest) for name, _, rest in rows}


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


async def _missing(run: Run, host: HostSpec, archives: Sequence[ImageArchive]) -> list[ImageArchive]:
    """Return the archives to import. While containerd is not running, only the records show that."""
    complete = [archive for archive in archives if archive.digest in run.facts_of(host).preloaded_images]
    if complete and (listed := await run.transport(host).run([*_CTR, "list"])).exit_code == 0:
        stored = architectures_by_image(listed.stdout)
        complete = [archive for archive in complete if stored.keys() >= set(archive.images)]
    return [archive for archive in archives if archive not in complete]


def _unwanted(run: Run, host: HostSpec, archives: Sequence[ImageArchive]) -> dict[str, Sequence[str]]:
    digests = {archive.digest for archive in archives}
    return {digest: images for digest, images in run.facts_of(host).preloaded_images.items() if digest not in digests}


def _require(transport: Transport, result: CommandResult, what: str) -> str:
    next_step = "Check that containerd runs and that the image is for the host's architecture, then run again."
    return result.checked(f"cannot {what}", next_step, transport.host)
