"""`provision etcd snapshots`: list snapshots and where each is stored. Read-only."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cluster.snapshots.keep import Snapshot, in_order, snapshots_in
from provisioner.actions.etcd.collect import snapshots_on_hosts
from provisioner.run import Run
from provisioner.snapshots.s3 import S3Folder

HERE = "here"


@dataclass(frozen=True, slots=True)
class Listed:
    """A snapshot and its locations."""

    snapshot: Snapshot
    """The copy in the first location."""
    places: tuple[str, ...]
    """The locations: `here`, host names or a bucket URL."""

    def to_json(self) -> dict[str, object]:
        one = self.snapshot
        file = str(one.path) if HERE in self.places else one.name
        reported = {"snapshot": file, "taken": one.taken.isoformat(), "revision": one.revision}
        return {**reported, "places": list(self.places)}

    def __str__(self) -> str:
        one = self.snapshot
        return f"{one.taken:%Y-%m-%d %H:%M:%S} UTC  revision {one.revision:<10} {one.name}  {', '.join(self.places)}"


async def list_snapshots(run: Run, bucket: S3Folder | None = None) -> list[Listed]:
    """List snapshots, oldest first, and report unreachable hosts. Raises ProvisionError if S3 is unreachable."""
    found: dict[str, Iterable[Snapshot]] = {HERE: snapshots_in(run.home.snapshots)}
    found |= {host: has.sizes for host, has in (await snapshots_on_hosts(run)).items()}
    if bucket is not None:
        found[str(bucket)] = await asyncio.to_thread(bucket.snapshots, run.spec.name)
    return merged(found)


def merged(found: Mapping[str, Iterable[Snapshot]]) -> list[Listed]:
    """Merge the snapshots of each location into one entry per snapshot. Pure."""
    first: dict[str, Snapshot] = {}
    places: dict[str, list[str]] = {}
    for location, snapshots in found.items():
        for one in snapshots:
            first.setdefault(one.name, one)
            places.setdefault(one.name, []).append(location)
    return [Listed(one, tuple(places[one.name])) for one in in_order(list(first.values()))]
