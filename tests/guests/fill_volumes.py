"""
A program for a host. It creates `local` volumes, writes past their limits, and prints the results as JSON.

Its argument is the mount point of a disk with project quotas.
"""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

from cluster.kubelet.volumes.local_directories import LocalDirectories
from cluster.kubelet.volumes.project_quotas import limit_of

MIB = 1 << 20
DISK = Path(sys.argv[1])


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
    print(json.dumps(asyncio.run(play())))
