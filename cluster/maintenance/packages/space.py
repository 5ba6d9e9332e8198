"""Checks that an update fits, because a package manager that runs out of space stops halfway."""

import re
from collections.abc import Sequence

from cluster.maintenance.packages.model import Package, PackageError, Shell

_MIB = 1 << 20
_RESERVE = 64 * _MIB
"""For the package database, logs, and what the packages' scripts generate."""
_KERNEL = re.compile(r"^(linux-image-(unsigned-)?\d|kernel(-uek|-rt)?-core\.)")
_REBUILDS_INITRAMFS = re.compile(r"initramfs|dracut|udev|kmod|firmware|microcode|cryptsetup|lvm2|mdadm|busybox|zfs")
_MEASURE = r"""
for place in /usr /var/lib /boot; do echo "$(stat -f -c '%a %S' $place 2>/dev/null || echo 0 0)"; done
for name in 'vmlinu*' 'init*'; do
    echo "$(find /boot -maxdepth 1 -type f -name "$name" ! -name '*rescue*' -printf '%s\n' | sort -n | tail -n 1)"
done
"""


def boot_bytes(packages: Sequence[Package], kernel: int, initramfs: int) -> int:
    """
    Return what the packages need in /boot, from the sizes of the largest kernel and initramfs that are there. Pure.

    A new initramfs is written beside the old one, and a new kernel is usually a little larger than the last.
    """
    kernels = sum(bool(_KERNEL.match(package.name)) for package in packages)
    rebuilds = any(_REBUILDS_INITRAMFS.search(package.name) for package in packages)
    return int(1.1 * (kernels * (kernel + initramfs) + rebuilds * initramfs))


async def require_space(shell: Shell, packages: Sequence[Package], unpacked: int) -> None:
    """Raise PackageError unless these packages fit, whose files have `unpacked` bytes."""
    *file_systems, kernel, initramfs = (await shell.run(["sh", "-c", _MEASURE])).stdout.splitlines()
    needs = {
        "/usr": unpacked + _RESERVE,
        "/var/lib": _RESERVE,
        "/boot": boot_bytes(packages, int(kernel or 0), int(initramfs or 0)),
    }
    for (place, needed), measured in zip(needs.items(), file_systems, strict=True):
        blocks, size = map(int, measured.split())
        if blocks * size < needed:
            raise PackageError(
                f"there is not enough space in {place}",
                why=f"the update needs {needed // _MIB} MiB, and {blocks * size // _MIB} MiB are free",
                next_step="Delete files there, or enlarge the file system.",
            )
