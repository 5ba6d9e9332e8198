"""`provision etcd snapshot --list`: list snapshots and where each is stored. Read-only."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cluster.snapshots.keep import Snapshot, in_order, snapshots_in
from provisioner.actions.etcd.collect import snapshots_on_hosts
from provisioner.actions.etcd.offsite import offsite_folder
from provisioner.errors import ProvisionError
from provisioner.run import Run
from provisioner.snapshots.s3 import S3Folder

HERE, OFFSITE = "here", "off-site"


@dataclass(frozen=True, slots=True)
class Listed:
    """A snapshot and its locations."""

    snapshot: Snapshot
    """The copy in the first location."""
    places: tuple[str, ...]
    """The locations: `here`, `off-site`, host names or a bucket URL."""

    def to_json(self) -> dict[str, object]:
        snapshot = self.snapshot
        file = str(snapshot.path) if HERE in self.places else snapshot.name
        reported = {"snapshot": file, "taken": snapshot.taken.isoformat(), "revision": snapshot.revision}
        return {**reported, "places": list(self.places)}

    def __str__(self) -> str:
        snapshot = self.snapshot
        return (
            f"{snapshot.taken:%Y-%m-%d %H:%M:%S} UTC  revision {snapshot.revision:<10} "
            f"{snapshot.name}  {', '.join(self.places)}"
        )


async def list_snapshots(run: Run, bucket: S3Folder | None = None) -> list[Listed]:
    """List snapshots, oldest first, and report unreachable hosts. Raises ProvisionError if S3 is unreachable."""
    by_place: dict[str, Iterable[Snapshot]] = {HERE: snapshots_in(run.home.snapshots)}
    by_place |= {host: host_snapshots.sizes for host, host_snapshots in (await snapshots_on_hosts(run)).items()}
    if bucket is not None:
        by_place[str(bucket)] = await asyncio.to_thread(bucket.snapshots, run.spec.name)
    try:
        if offsite := offsite_folder(run.home, run.spec):
            by_place[OFFSITE] = await asyncio.to_thread(offsite.snapshots, run.spec.name)
    except ProvisionError as error:  # the bucket may be reachable only from the hosts
        run.progress.line(f"warning: the off-site snapshots are not listed: {error.why}")
    return merged(by_place)


def merged(by_place: Mapping[str, Iterable[Snapshot]]) -> list[Listed]:
    """Merge the snapshots of each location into one entry per snapshot. Pure."""
    first: dict[str, Snapshot] = {}
    places: dict[str, list[str]] = {}
    for location, snapshots in by_place.items():
        for snapshot in snapshots:
            first.setdefault(snapshot.name, snapshot)
            places.setdefault(snapshot.name, []).append(location)
    return [Listed(listed, tuple(places[listed.name])) for listed in in_order(list(first.values()))]
