"""Derives where a workload's data is from where it runs, for a Placement that has no record of that. Pure."""

from collections.abc import Mapping

from federation.placement.record import Record
from federation.placement.volumes.homes import Home, are_by_ordinal, whole, with_idle_ordinals


def running_homes(record: Record, uids: Mapping[str, str]) -> tuple[Home, ...]:
    """Return nothing if it is scaled to zero. A copy that is being replaced has the data until another one runs."""
    parts = [(each.cluster, each.ordinal_start, each.running) for each in record.clusters if each.running != 0]
    if not parts or (record.evicting and all(each.ordinal_start is None for each in record.clusters)):
        parts += [(each.cluster, each.ordinal_start, each.replicas) for each in record.evicting if each.replicas != 0]
    if not record.clusters and not parts:
        parts = [(each.cluster, None, None) for each in record.tombstones if each.uid == record.uid]
    homes = [Home(name, uids.get(name, ""), start, count or 0) for name, start, count in parts]
    if not are_by_ordinal(homes):
        return whole(homes)
    moving = record.move.ordinal if record.move is not None else None
    left = (each for each in record.left_volumes if moving in range(each.start, each.start + each.replicas))
    giver = max(left, key=lambda each: each.since, default=None)
    stopped = [Home(giver.cluster, uids.get(giver.cluster, ""), moving, 1)] if giver is not None else []
    return with_idle_ordinals(homes, stopped)
