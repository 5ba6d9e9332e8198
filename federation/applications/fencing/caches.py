"""What fencing reads from the federation's caches."""

from typing import Protocol

from cluster.client.informer import Informer
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object
from federation.api.records.placed_data import PlacedData, data_in
from federation.api.refs import Ref, placement_key, ref_of_template
from federation.applications.fencing.application import followed_schedule


class Caches(Protocol):
    """The part of `federation.controllers.member_sync.sources.Sources` that is needed here."""

    placements: Informer
    clusters: Informer

    def template(self, ref: Ref) -> Object | None: ...

    def cluster(self, name: str) -> Object | None: ...

    async def wait_synced(self) -> None: ...


def schedule_ref(schedule: Key) -> Ref:
    return Ref(SCHEDULES.group, SCHEDULES.kind, *schedule)


def placed_data_of(caches: Caches, schedule: Key) -> PlacedData:
    return data_in(caches.placements.get(placement_key(schedule_ref(schedule)))) or PlacedData()


def followers(caches: Caches, schedule: Key) -> list[Object]:
    """Return the templates that run where the schedule's data is."""
    placements = (p for p in caches.placements.list(schedule.namespace) if followed_schedule(p) == schedule.name)
    return [template for placement in placements if (template := caches.template(ref_of_template(placement)))]
