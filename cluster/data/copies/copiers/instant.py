"""Copies claims as differences between instant copies, without a Pod or a repository."""

import contextlib
import secrets
from collections.abc import Collection, Mapping

from cluster.api.storage import replicas
from cluster.clock import monotonic
from cluster.data.copies.copiers.copier import Copied, Copier
from cluster.data.copies.copiers.ends import End
from cluster.data.copies.instant.copies import InstantCopies, Taken
from cluster.data.copies.instant.relay import Relay
from cluster.data.errors import BackupError, Reason
from cluster.data.waiting import for_each, wait_until
from cluster.machinery.status_errors import NotFound

STANDBY_PREFIX, MOVE_PREFIX = replicas.STANDBY_PREFIX, "move-"
"""The names of a federation's instant copies begin with one of these."""
_UNMOUNT_SECONDS = 120
_ATTEMPTS = 3


class InstantCopier(Copier):
    """A caller that checks a copy before it is sent, or keeps several, uses `take` and `send` instead of `copy`."""

    most_passes, short_seconds, least_gain = 8, 1.0, 0.2

    def __init__(
        self,
        source: InstantCopies,
        target: InstantCopies,
        claims: Mapping[str, str],
        prefix: str,
        bytes_per_second: int | None = None,
        *,
        with_history: bool = False,
    ) -> None:
        """
        The names of the copies begin with `prefix`. A live pass deletes the earlier ones with that prefix.

        With `with_history`, the target also gets the copies that the source shares with a warm standby.
        """
        super().__init__(claims)
        self.source, self._target, self._prefix, self._rate = source, target, prefix, bytes_per_second
        self._with_history, self._last = with_history, ""

    async def prepare(self) -> None:
        """The kubelets are always ready."""

    async def take(self) -> tuple[str, Taken]:
        """Take a copy of the source's claims, and return its name."""
        name = self.new_name()
        return name, await self.source.take(self.claims, name)

    def new_name(self) -> str:
        return f"{self._prefix}{secrets.token_hex(6)}"

    async def send(self, name: str) -> Relay:
        """Give the target's claims this copy, and return the relay with its measurements. Their files do not change."""
        relay = Relay(self.source, self._target, self._rate)
        await for_each(self.claims, lambda claim: relay.send(claim, self.claims[claim], name))
        self._last = name
        return relay

    async def send_history(self) -> int:
        """Give the target the copies that the source shares with a warm standby, so that it can continue with that."""
        relay = Relay(self.source, self._target, self._rate)
        for claim, target in self.claims.items():
            lasting = [copy.name for copy in await self.source.copies(claim) if not copy.space_percent]
            names = [name for name in lasting if name.startswith(STANDBY_PREFIX)]
            present = await self._target.names(target) if names else []
            for name in (name for name in names if name not in present):
                try:
                    await relay.send(claim, target, name)
                except BackupError:
                    if await self.source.has(claim, name):  # otherwise the standby has replaced it
                        raise
            # A federation names a shared copy on a replica first, and the source's listing may be a moment older.
            newest = [name for name in present if name.startswith(STANDBY_PREFIX)][-1:]
            await self._target.prune([target], STANDBY_PREFIX, [*names, *newest])
        return relay.sent

    async def copy(self, *, live: bool) -> Copied:
        began = monotonic()
        sent = await self.send_history() if self._with_history else 0
        for attempts_left in reversed(range(_ATTEMPTS)):
            name, _ = await self.take()
            try:
                sent += (await self.send(name)).sent
                break
            except BackupError:
                # An update of a warm standby, or a kubelet that is short of space, may have deleted the copy.
                if not attempts_left or name in [copy.name for copy in await self.source.complete(self.claims)]:
                    raise
        if live:
            await self.source.prune(self.claims, self._prefix, [name])
            await self._target.prune(self.claims.values(), self._prefix, [name])
        return Copied(len(self.claims), sent, monotonic() - began, is_difference=True)

    async def complete(self) -> None:
        async def obstacle() -> str:
            try:
                await for_each(self.claims.values(), lambda name: self._target.activate(name, self._last, replace=True))
            except BackupError as error:
                if error.reason is not Reason.CLAIM_IN_USE:
                    raise
                return error.why  # the Pod that has checked the claim is still ending
            return ""

        await wait_until(obstacle, _UNMOUNT_SECONDS)

    @staticmethod
    async def clean_up(end: End, claims: Collection[str], prefix: str) -> None:
        for claim in claims:
            with contextlib.suppress(NotFound):  # a deleted claim takes its copies along
                if not await end.copies.why_unavailable([claim]):
                    await end.copies.prune([claim], prefix)
