"""Copies claims of any StorageClass through a restic repository, with a Pod at each end."""

from collections.abc import Collection, Mapping

from cluster.clock import monotonic
from cluster.data.copies.copiers.copier import Copied, Copier
from cluster.data.copies.copiers.ends import End
from cluster.data.copies.restic.volumes import ClaimSnapshot


class ResticCopier(Copier):
    """A caller that must be able to finish without the source records what `take` returns, and then uses `send`."""

    most_passes, short_seconds, least_gain = 3, 10.0, 0.5
    uses_repository = True

    def __init__(self, source: End, target: End, claims: Mapping[str, str], *, is_exclusive: bool) -> None:
        """With `is_exclusive`, a claim of the source can be mounted only while its workload is stopped."""
        super().__init__(claims)
        self._source, self._target, self.can_copy_live = source, target, not is_exclusive

    async def prepare(self) -> None:
        await self._target.mount(writable=True)
        if self.can_copy_live:
            await self._source.mount(writable=False)

    async def save_target(self, tag: str) -> None:
        """Put the files that a pass would replace into the repository."""
        await (await self._target.mount(writable=True)).back_up([tag], live=False)

    async def take(self, *, live: bool, verify: bool = True) -> dict[str, ClaimSnapshot]:
        """Put the source's files into the repository, and return the snapshot of each claim."""
        return await (await self._source.mount(writable=False)).back_up(live=live, verify=verify)

    async def send(self, snapshots: Mapping[str, ClaimSnapshot]) -> None:
        """Replace the target's files with these snapshots."""
        origins = {target: source for source, target in self.claims.items()}
        writer = await self._target.mount(writable=True)
        await writer.restore({target: snapshots[source] for target, source in origins.items()}, origins)

    async def copy(self, *, live: bool) -> Copied:
        await self._target.mount(writable=True)
        await self._source.mount(writable=False)
        began = monotonic()
        await self.send(snapshots := await self.take(live=live, verify=False))
        return Copied(len(snapshots), sum(snapshot.bytes for snapshot in snapshots.values()), monotonic() - began)

    async def complete(self) -> None:
        await self._source.unmount()
        await self._target.unmount()

    @staticmethod
    async def clean_up(end: End, claims: Collection[str], prefix: str) -> None:
        await end.clear()
