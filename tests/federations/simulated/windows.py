"""The maintenance window of a simulated member, as far as its federation can see it."""

import asyncio
import itertools

import msgspec

from cluster.api.resources import CONFIG_MAPS
from cluster.machinery.objects import Object, annotations_of, copy_object
from cluster.maintenance.permission import ANSWER, NAME, NAMESPACE, REQUEST, Request, refusal_in
from tests.federations.simulated.data_sites import Site


class Window:
    def __init__(self, site: Site) -> None:
        self.site, self._numbers = site, itertools.count()
        site.member.put(CONFIG_MAPS, {"metadata": {"name": NAME, "namespace": NAMESPACE}})

    @property
    def stored(self) -> Object:
        return copy_object(self.site.member.get(CONFIG_MAPS, NAME, NAMESPACE))

    @property
    def is_open(self) -> bool:
        return bool(self.stored.get("data"))

    @property
    def refusal(self) -> str:
        return refusal_in(self.stored) if ANSWER in annotations_of(self.stored) else "no federation has answered"

    def open(self, downtime: int = 300) -> None:
        request = msgspec.json.encode(Request(str(next(self._numbers)), downtime)).decode()
        self.site.member.put(CONFIG_MAPS, {**self.stored, "data": {REQUEST: request}})

    def close(self) -> None:
        self.site.member.put(CONFIG_MAPS, {**self.stored, "data": {}})

    async def is_granted(self, seconds: int = 300) -> bool:
        for _ in range(seconds):
            if not self.refusal:
                return True
            await asyncio.sleep(1)
        return False
