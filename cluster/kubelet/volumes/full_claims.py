"""Report the claims of CSI drivers that are filling up. local_watch.py does that for local volumes."""

import asyncio
from collections.abc import Callable, Iterable, Mapping

from cluster.api.storage.volume_problems import NEARLY_FULL, Reason, VolumeProblem
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.volumes.local_usage import in_units
from cluster.kubelet.volumes.statistics import FRESH_SECONDS, VolumeStatistics
from cluster.kubelet.volumes.volume import Volume
from cluster.machinery.objects import Object

_FULL = 0.97
"""The limit of upstream's alert KubePersistentVolumeFillingUp."""


class FullClaims:
    def __init__(self, pods: Callable[[], Iterable[Object]], volumes_of: Callable[[str], Mapping[str, Volume]]) -> None:
        self._pods, self._volumes_of = pods, volumes_of
        self._statistics = VolumeStatistics(self._claims_of)
        self._problems: list[VolumeProblem] = []

    def problems(self) -> list[VolumeProblem]:
        return self._problems

    async def run(self) -> None:
        while True:
            await asyncio.sleep(FRESH_SECONDS)
            await self.check()

    async def check(self) -> None:
        pods = [pod for pod in self._pods() if self._claims_of(uid_of(pod))]
        entries = {entry["name"]: entry for each in (await self._statistics.of_pods(pods)).values() for entry in each}
        self._problems = list(filter(None, map(_problem, entries.values())))

    def _claims_of(self, uid: str) -> dict[str, Volume]:
        """Return the volumes by the names of their PersistentVolumes. A driver does not know how full a device is."""
        volumes = self._volumes_of(uid).values()
        return {
            each.path.parent.name: each
            for each in volumes
            if each.claim and each.ask_driver and not (each.is_block or each.read_only)
        }


def _problem(entry: Object) -> VolumeProblem | None:
    size, claim = entry["capacityBytes"], "{namespace}/{name}".format_map(entry["pvcRef"])
    used = size - entry["availableBytes"]
    if not size or used < size * NEARLY_FULL:
        return None
    text = f"it uses {in_units(used)} of its {in_units(size)}"
    return VolumeProblem(Reason.VOLUME_FILLING_UP, text, entry["name"], used >= size * _FULL, claim, used)
