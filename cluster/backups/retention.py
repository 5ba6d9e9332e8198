"""Which of a schedule's backups are kept. Pure."""

import datetime as dt
from collections.abc import Mapping

from cluster.backups.catalog import Backup, Catalog, Snapshot

PERIODS = {"last": "%F %T.%f", "hourly": "%F %H", "daily": "%F", "weekly": "%G %V", "monthly": "%Y %m"}


def expired(catalog: Catalog, current: Backup, retention: Mapping[str, int]) -> list[Snapshot]:
    """
    Return the snapshots to delete after the backup `current`, including those of interrupted backups.

    Each rule keeps the newest backup of that many periods that have one. Only the same schedule and origin count.
    The newest backup of each claim is always kept, because the claim may have been deleted by accident.
    """
    if not current.schedule or not any(retention.values()):
        return []
    own = [entry for entry in catalog.backups if (entry.schedule, entry.origin) == (current.schedule, current.origin)]
    kept = {current.name, *{claim: entry.name for entry in own for claim in entry.claims}.values()}
    for rule, count in retention.items():
        newest = {entry.time.astimezone(dt.UTC).strftime(PERIODS[rule]): entry.name for entry in own}
        kept.update(list(reversed(newest.values()))[:count])
    return [
        snapshot
        for snapshot in catalog.snapshots
        if (snapshot.values("schedule"), snapshot.values("origin")) == ([current.schedule], [current.origin])
        and kept.isdisjoint(snapshot.values("name"))
    ]
