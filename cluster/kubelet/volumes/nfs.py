"""
Mount NFS volumes with the host's `mount`, which on Debian needs nfs-common.

An unresponsive server blocks any access to its files uninterruptibly. Every such access therefore runs in a subprocess
with a timeout, never in a kubelet thread.
"""

import asyncio
import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

from cluster.kubelet.volumes.mounts import is_mount_point, mounts_below
from cluster.kubelet.volumes.volume import Volume, VolumeError
from cluster.machinery.objects import Object

FOLDER = "kubernetes.io~nfs"
MOUNT_SECONDS = 120.0
STAT_SECONDS = 10.0
UNMOUNT_SECONDS = 60.0
END_SECONDS = 5.0


def mount_command(source: Object, target: Path, options: Sequence[str]) -> list[str]:
    """Raises VolumeError. The Pod Security level `baseline` lets any Pod choose the server."""
    if source["server"].startswith("-"):
        raise VolumeError(f"the NFS server {source['server']!r} is not a host name or an address")
    server = f"[{source['server']}]" if ":" in source["server"] else source["server"]
    chosen = ["-o", ",".join(options)] if options else []
    return ["mount", "-t", "nfs", *chosen, f"{server}:{source['path']}", str(target)]


async def mount_nfs(source: Object, target: Path, options: Sequence[str], *, read_only: bool) -> Volume:
    """Mount an NFS export. Idempotent. Raises VolumeError or OSError."""
    if not await asyncio.to_thread(is_mount_point, target):
        await asyncio.to_thread(os.makedirs, target, 0o750, True)
        chosen = [*options, "ro"] if read_only and "ro" not in options else options
        try:
            await _run(mount_command(source, target, chosen), MOUNT_SECONDS)
        except VolumeError:
            if not await asyncio.to_thread(is_mount_point, target):  # otherwise pod teardown removes it
                await asyncio.to_thread(target.rmdir)
            raise
    await _run(["stat", str(target)], STAT_SECONDS)
    return Volume(target, read_only, is_measured=False, is_remote=True)


async def unmount_nfs(root: Path) -> None:
    """Unmount all NFS mounts at or below `root`, even if their server is down. Raises VolumeError."""
    for point in await asyncio.to_thread(mounts_below, root, "nfs"):
        try:
            await _run(["umount", point], UNMOUNT_SECONDS)
        except VolumeError:
            await _run(["umount", "--lazy", point], UNMOUNT_SECONDS)


async def _run(command: Sequence[str], seconds: float) -> None:
    """Run a command. Raises VolumeError if it fails or times out."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
    except FileNotFoundError:
        raise VolumeError(f"`{command[0]}` is not installed on this host") from None
    try:
        async with asyncio.timeout(seconds):
            _, reported = await process.communicate()
    except TimeoutError:
        text = f"`{' '.join(command)}` took longer than {seconds:g} s: is the NFS server reachable?"
        raise VolumeError(text) from None
    finally:
        if process.returncode is None:
            await _kill(process)
    if process.returncode:
        text = reported.decode(errors="replace").strip()
        hint = ": install nfs-common on this host" if "helper program" in text else ""
        raise VolumeError(f"`{' '.join(command)}` failed with exit status {process.returncode}: {text}{hint}")


async def _kill(process: asyncio.subprocess.Process) -> None:
    """Kill a process, but wait only briefly: one blocked on a dead server exits when the kernel releases it."""
    with contextlib.suppress(ProcessLookupError, TimeoutError):
        process.kill()
        async with asyncio.timeout(END_SECONDS):
            await process.wait()
