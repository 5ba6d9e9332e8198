"""
Switch the quotas of the image off while they slow down its applications. Blocking. Functions raise OSError.

See cluster/decisions/0063-sizes-and-space-are-measured.md.
"""

import datetime as dt
import logging
from pathlib import Path

from cluster.clock import utc_now
from cluster.kubelet.volumes.btrfs import chunks, quotas
from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)

MARKER = "quotas-paused"
"""This file of the pool has the hours of the last pause. Its time is when that began."""
LEAST_METADATA = 8 * 2**20
"""With fewer extents than this holds, the quotas are not what makes a node slow."""
_GROWTH, _MOST_HOURS = 4, 256


def is_paused(pool: Path) -> bool:
    if not (hours := _last_hours(pool)):
        return False
    began = dt.datetime.fromtimestamp((pool / MARKER).stat().st_mtime, dt.UTC)
    return abs(utc_now() - began) < dt.timedelta(hours=hours)


def pause(pool: Path) -> None:
    """Switch the quotas off, for longer each time. Only a new attempt shows whether they are still slow."""
    if chunks.metadata(pool).used < LEAST_METADATA:
        return
    if not is_paused(pool):
        write_atomically(pool / MARKER, str(min(_GROWTH * _last_hours(pool), _MOST_HOURS) or 1).encode())
    quotas.disable(pool)
    log.warning(
        "the kernel does not enforce the sizes of Btrfs volumes for %d h, because its quotas slow down their writes",
        _last_hours(pool),
    )


def _last_hours(pool: Path) -> int:
    """A marker that is not a number counts as none, so that the sizes are enforced."""
    try:
        return int((pool / MARKER).read_text())
    except (FileNotFoundError, ValueError):
        return 0
