"""Measure disk usage as `du -x` does. Blocking, and slow for many files."""

import logging
import os
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.volumes.mounts import mounts_below

log = logging.getLogger(__name__)


class DiskUse(NamedTuple):
    bytes: int
    inodes: int


NOTHING = DiskUse(0, 0)


def bytes_below(directory: Path) -> int:
    return use_below(directory).bytes


def use_below(directory: Path) -> DiskUse:
    """Return the usage below a directory. Other mounts are skipped and hard links count once."""
    try:
        device = directory.stat().st_dev
    except OSError:
        return NOTHING
    top = directory.resolve()
    total, files, waiting, linked = 0, 0, [str(top)], set()
    # Claims may be on the same disk but are not the pod's usage. Do not even stat them: a dead server would block.
    mounted = set(mounts_below(top)) - {str(top)}
    while waiting:
        try:
            with os.scandir(waiting.pop()) as entries:
                for entry in entries:
                    if entry.path in mounted:
                        continue
                    found = entry.stat(follow_symlinks=False)
                    if found.st_dev != device or found.st_ino in linked:
                        continue
                    if entry.is_dir(follow_symlinks=False):
                        waiting.append(entry.path)
                    elif found.st_nlink > 1:
                        linked.add(found.st_ino)
                    total += found.st_blocks * 512
                    files += 1
        except OSError as error:  # pods may delete files during the scan
            log.debug("skipped while measuring disk usage: %s", error)
    return DiskUse(total, files)
