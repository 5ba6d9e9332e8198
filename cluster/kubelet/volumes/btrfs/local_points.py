"""
The recovery points that an application's own volume keeps, so that going back to one sends nothing. Blocking.

A standby has the same copies, so these are deleted before any other. Functions raise VolumeError or OSError.
"""

import datetime as dt
import logging
from collections.abc import Callable

from cluster.clock import utc_now
from cluster.kubelet.volumes.btrfs.store import MAX_COPIES, Store

log = logging.getLogger(__name__)

_FREE_PLACES = 8
"""For the copies of updates, backups and moves. After a failover, a volume still has the standby's points too."""


def keep(store: Store, volume: str, name: str, space_percent: int, seconds: int) -> None:
    """Make a copy a local point. It is also expendable, which is all that an earlier release understands."""
    store.make_expendable(volume, name, space_percent, utc_now() + dt.timedelta(seconds=seconds))
    copies = store.copies(volume)
    excess = max(0, len(copies) + _FREE_PLACES - MAX_COPIES)
    for copy in [copy for copy in copies if copy.kept_until][:excess]:
        store.drop(volume, copy.name)


def expire(store: Store, has_room: Callable[[], bool]) -> None:
    """Delete the points whose time is over, and all of them unless the node `has_room`."""
    points, now = _points(store), utc_now()
    for volume, name, until in points:
        if until <= now:
            store.drop(volume, name)
    if points and not has_room():
        give_up_all(store)
        store.free_space()


def give_up_all(store: Store) -> bool:
    """Delete the points of all volumes, and return whether any existed."""
    points = _points(store)
    for volume, name, _ in points:
        store.drop(volume, name)
    if points:
        log.info("deleted the local recovery points, because the volumes may need their space")
    return bool(points)


def _points(store: Store) -> list[tuple[str, str, dt.datetime]]:
    return [
        (volume, copy.name, copy.kept_until)
        for volume in store.volumes()
        for copy in store.copies(volume)
        if copy.kept_until
    ]
