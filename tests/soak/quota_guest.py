"""
The init process of a user-mode Linux guest. It creates `local` volumes on a disk with project quotas, writes past their
limits, and prints the results as JSON.

Arguments: the directory of the kernel's quota modules, and the file system type of the first disk.
"""

import asyncio
import ctypes
import json
import os
import subprocess
import sys
import traceback
from pathlib import Path

from cluster.kubelet.volumes.local_directories import LocalDirectories
from cluster.kubelet.volumes.project_quotas import limit_of

MIB = 1 << 20
POWER_OFF = 0x4321FEDC
FINIT_MODULE = 313
DISK = Path("/mnt/disk")

libc = ctypes.CDLL(None, use_errno=True)


def prepare(modules: Path, kind: str) -> None:
    subprocess.run(["mount", "-t", "proc", "proc", "/proc"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/mnt"], check=True)
    for name in ("quota_tree", "quota_v2"):
        with (modules / f"{name}.ko").open("rb") as module:
            assert libc.syscall(FINIT_MODULE, module.fileno(), b"", 0) == 0, os.strerror(ctypes.get_errno())
    DISK.mkdir()
    subprocess.run(["mount", "-t", kind, "-o", "prjquota", "/dev/ubda", str(DISK)], check=True)


def fill(volume: Path) -> tuple[int, int]:
    """Return how many MiB a container's root user can write, and the disk size that it sees."""
    command = (
        f"dd if=/dev/zero of={volume}/file bs=64k count=512; stat --format=%s {volume}/file; stat -fc '%b %S' {volume}"
    )
    bounded = ["setpriv", "--bounding-set=-sys_resource", "sh", "-c", command]
    reported = subprocess.run(bounded, check=True, capture_output=True, text=True).stdout.split()
    written, blocks, block = map(int, reported)
    return round(written / MIB), blocks * block // MIB


async def play() -> dict[str, object]:
    directories = LocalDirectories(DISK / "volumes")
    first = await directories.make("pvc-1", 4 * MIB)
    results: dict[str, object] = {"made": fill(first)}
    await directories.make("pvc-1", 8 * MIB)
    results["grown"] = fill(first)
    while (second := await directories.copy("pvc-2", 12 * MIB, "pvc-1")) is None:  # noqa: ASYNC110  (polls like a controller)
        await asyncio.sleep(0.05)
    results["copied"] = fill(second)
    while (snapshot := await directories.copy("snap-1", MIB, "pvc-1")) is None:  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    results["snapshot"] = limit_of(snapshot)
    await directories.delete("pvc-2")
    removing = asyncio.create_task(directories.run())
    while any((DISK / "volumes" / ".deleted").iterdir()):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    removing.cancel()
    results["made again"] = fill(await directories.make("pvc-2", 2 * MIB))
    return results


if __name__ == "__main__":
    try:
        prepare(Path(sys.argv[1]), sys.argv[2])
        print("FOUND", json.dumps(asyncio.run(play())), flush=True)
    except BaseException:
        traceback.print_exc()
    finally:
        os.sync()
        libc.reboot(POWER_OFF)
