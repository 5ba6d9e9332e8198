"""The directories of replicated volumes on one node, whether that has their current files or not."""

import contextlib
from collections.abc import Iterable

import msgspec

from cluster.api.storage.replicas import COPY_PREFIX
from cluster.client.rest import ApiClient
from cluster.data.copies.instant.copies import Copy, InstantCopies, LocatedVolume, Unavailable, node_path
from cluster.data.copies.instant.exchanges import Exchanges

REPLICA_PREFIX = COPY_PREFIX
_NAMES_IN_URL = 100


class VolumePoints(msgspec.Struct, frozen=True):
    points: tuple[Copy, ...] = ()
    obstacle: str = ""
    """Why the volume gets no new ones."""


class NodeCopies(InstantCopies):
    """It takes the names of volumes where `InstantCopies` takes those of claims, and reads no object."""

    def __init__(self, client: ApiClient, node: str, namespace: str = "", exchanges: Exchanges | None = None) -> None:
        super().__init__(client, namespace, exchanges)
        self.node = node

    async def create_replica(self, volume: str, size: int) -> None:
        """Create a replica, or reserve more space for it. An existing directory keeps its files and its role."""
        await self._change("PUT", node_path(self.node, "replicas", volume), dict, bytes=str(size))

    async def delete_replica(self, volume: str) -> None:
        """It fails for a directory with another role."""
        await self._change("DELETE", node_path(self.node, "replicas", volume), dict)

    async def expect_retained(self, volume: str) -> None:
        """Let the node create the volume without reserving its size, because it gets files that the node has."""
        with contextlib.suppress(Unavailable):  # a kubelet of 0.6.0 reserves it
            await self._change("PUT", node_path(self.node, "retained", volume), dict)

    async def close(self, volume: str) -> None:
        """Keep Pods from mounting the volume. It fails while one has mounted it."""
        await self._change("PUT", node_path(self.node, "volumes", volume, "close"), dict)

    async def open(self, volume: str, token: str) -> None:
        """Undo the `close` after which the listing had this token."""
        await self._change("PUT", node_path(self.node, "volumes", volume, "open"), dict, token=token)

    async def demote(self, volume: str, copy: str) -> None:
        """Make a closed volume a replica. It fails unless the files equal those of the copy."""
        await self._change("PUT", LocatedVolume(self.node, volume).path(copy, "demote"), dict)

    async def promote(self, volume: str, copy: str) -> None:
        """Give a replica the files of one of its copies, and let Pods mount them."""
        await self._change("PUT", LocatedVolume(self.node, volume).path(copy, "promote"), dict)

    async def points(self, volumes: Iterable[str]) -> dict[str, VolumePoints]:
        """Return the recovery points of those volumes that the node has."""
        found: dict[str, VolumePoints] = {}
        names = sorted(volumes)
        for start in range(0, len(names), _NAMES_IN_URL):
            part = ",".join(names[start : start + _NAMES_IN_URL])
            found |= await self._request("GET", node_path(self.node, "points"), dict[str, VolumePoints], volumes=part)
        return found

    async def silences(self) -> dict[str, float]:
        """Return for how many seconds this node has not confirmed each term of which it is the witness."""
        return await self._request("GET", node_path(self.node, "silences"), dict[str, float])

    async def final_silences(self) -> dict[str, float]:
        """Like `silences`, but only for the terms that the node will never confirm again."""
        return await self._request("PUT", node_path(self.node, "silences"), dict[str, float])

    async def _volume(self, name: str, namespace: str = "") -> LocatedVolume:
        return LocatedVolume(self.node, name)
