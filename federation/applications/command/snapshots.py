"""Finds the clusters in which a namespace's backups would take CSI snapshots, and says what those cost."""

import datetime as dt
from collections.abc import Iterator, Mapping, Sequence

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.backups.history.lines import Consistency
from cluster.data.backups.schedules import next_time
from cluster.data.copies.instant.availability import would_take_snapshots
from cluster.data.errors import BackupError
from cluster.machinery.objects import Object
from federation.applications.command.claims import ClaimPlan, MissingClass
from federation.applications.command.options import Options

_PROVIDERS_INTERVAL = dt.timedelta(minutes=10)
"""Google Cloud and DigitalOcean allow one snapshot of a disk in this time."""


def allows_snapshots(options: Options, schedule: Object | None) -> bool:
    """Return whether the consistency, which is the option's or else the schedule's, uses snapshots where it can."""
    consistency = options.consistency or (schedule["spec"].get("consistency") if schedule else "")
    return not consistency or consistency == Consistency.INSTANT


async def standbys_with_snapshots(
    standbys: Mapping[str, ApiClient], claims: Sequence[ClaimPlan], missing: Sequence[MissingClass]
) -> list[str]:
    """Return those that would take snapshots after a failover. Raises ApiError."""
    originals, found = {(each.cluster, each.name): each.like for each in missing}, set()
    for cluster, standby in standbys.items():
        for name in sorted({claim.storage_class for claim in claims}):
            claim = {"metadata": {"name": name}, "spec": {"storageClassName": originals.get((cluster, name), name)}}
            if await would_take_snapshots(standby, claim):
                found.add(cluster)
    return sorted(found)


def snapshot_limits(spec: Object, claims: Sequence[ClaimPlan], primary: str, standbys: Sequence[str]) -> Iterator[str]:
    """Yield the plan's lines about the snapshots of a schedule with this spec."""
    try:
        due = next_time(spec, utc_now())
        interval = next_time(spec, due) - due
    except BackupError as error:
        yield f"No backup is taken, because {error.why}."
        return
    cloned = [claim for claim in claims if claim.is_cloned]
    if cloned:
        gibibytes = sum(claim.size for claim in cloned) * (dt.timedelta(days=1) / interval) / 2**30
        yield (
            f"Each backup creates a snapshot and a temporary volume for {', '.join(claim.name for claim in cloned)}, "
            f"and reads all files: up to {gibibytes:,.1f} GiB a day. --max-loss changes the interval."
        )
    if interval < _PROVIDERS_INTERVAL and (clusters := [*[primary] * bool(cloned), *standbys]):
        yield (
            f"Backups in {', '.join(clusters)} may fall behind, because some providers allow only one snapshot of a "
            "disk in 10 minutes. If yours does, specify --max-loss 1h or more, or another --consistency."
        )
