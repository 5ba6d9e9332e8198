"""
Lets a warm standby use the copies that the source takes for the replicas of its volumes.

See federation/decisions/0062-the-member-acts-first.md.
"""

import asyncio
import datetime as dt
import logging
from typing import NamedTuple

from cluster.api.storage.replicas import Reason, Record, survival_of
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.copies.instant.copies import Copy, InstantCopies, Taken, common_base
from cluster.data.copies.instant.exchanges import Exchanges
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX, NodeCopies
from cluster.data.errors import BackupError
from cluster.data.standbys.record import StandbyCopy
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import parse_time
from federation.api.records.state import DataState
from federation.applications.standby.source import SourceClaims

log = logging.getLogger(__name__)

REPLICA_SECONDS = 5
"""The interval of a replica's copies. A standby with a shorter one needs its own."""
OLDEST = dt.timedelta(seconds=12)
"""A standby takes its own copy rather than use an older one, or fall further behind while it waits for the next."""
_ANSWER_SECONDS = 3.0
"""The standby must not wait for a replica's node that has died."""
_FAILURES = (BackupError, ApiError, TimeoutError)


class Shared(NamedTuple):
    name: str
    taken: Taken
    time: dt.datetime
    """On the federation's clock. The copy has all that was written before."""


def has_backup(time: dt.datetime, state: DataState) -> bool:
    """Return whether a copy from this time is known to be newer than the last backup. Pure."""
    return time >= parse_time(state.backup_seen) + dt.timedelta(seconds=1)  # that time is rounded down


def may_follow(last: StandbyCopy, state: DataState) -> bool:
    """Return whether a copy that is older than the last backup could be recorded with the backup of `last`. Pure."""
    if (backup := state.backup) is None or not last.origin == backup.origin == state.origin:
        return False
    return last.origin_time is None and 0 <= backup.sequence - last.sequence <= 1


def _has_replica(claim: Object, record: Record) -> bool:
    survival = survival_of(claim)
    return bool(record.replica) and not (survival and survival.reason == Reason.REPLICA_UNAVAILABLE)


class SharedCopies:
    """For one update. A replica that fails is no error, because the standby can do without it."""

    def __init__(self, client: ApiClient, namespace: str, source: SourceClaims, exchanges: Exchanges | None) -> None:
        self._client, self._namespace, self._exchanges = client, namespace, exchanges
        self._records = {name: each for name, each in source.records.items() if _has_replica(source.intact[name], each)}
        self._volumes = {name: claim["spec"]["volumeName"] for name, claim in source.intact.items()}

    def _on(self, node: str) -> NodeCopies:
        """A new one remembers no listing. The source changes the replica's copies at any time."""
        return NodeCopies(self._client, node, self._namespace, self._exchanges)

    def _ends(self) -> list[NodeCopies]:
        """Return the replica's node and the current one, if all claims have the same."""
        places = {(record.replica, record.node) for record in self._records.values()}
        is_one = len(places) == 1 and self._records.keys() == self._volumes.keys()
        return list(map(self._on, min(places))) if is_one else []

    async def newest(self) -> Copy | None:
        """Return the replica's last complete copy, if that has all claims at one instant."""
        if not (ends := self._ends()):
            return None
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                copies = await ends[0].complete(self._volumes.values())
        except _FAILURES as error:
            log.debug("cannot read the replicas in namespace %s: %s", self._namespace, error)
            return None
        return next((copy for copy in reversed(copies) if copy.name.startswith(REPLICA_PREFIX)), None)

    async def share(self, copy: Copy, name: str) -> Shared | None:
        """Give the copy a second name, first on the replica, so that the source has nothing to forward."""

        async def alias(node: NodeCopies) -> list[Taken]:
            return await for_each(self._volumes.values(), lambda volume: node.alias(volume, copy.name, name))

        replica, source = self._ends()
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                await alias(replica)
            began, results = utc_now(), await alias(source)
        except _FAILURES as error:  # for example, the next copy has just replaced it
            log.debug("cannot use the copy %s in namespace %s: %s", copy.name, self._namespace, error)
            return None
        ages = [each.age for each in results]
        if min(ages) < 0 or max(ages) > OLDEST.total_seconds():
            return None
        files = {
            claim: each.files[volume] for (claim, volume), each in zip(self._volumes.items(), results, strict=True)
        }
        taken = Taken(copy.time, files=files, age=min(ages))
        return Shared(name, taken, began - dt.timedelta(seconds=taken.age))

    async def bases_after_promotion(self, claim: str, standby: InstantCopies, standby_claim: str) -> set[str]:
        """
        Return the copies from which the standby may have to continue if the claim's replica is promoted.

        These are the newest one that the replica has too, and the last two, which may be on their way to replace it.
        """
        if (record := self._records.get(claim)) is None:
            return set()
        in_standby = await standby.names(standby_claim)
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                in_replica = await self._on(record.replica).names(self._volumes[claim])
        except _FAILURES as error:
            log.debug("cannot read the replica of claim %s/%s: %s", self._namespace, claim, error)
            return set()
        return {common_base(in_replica, in_standby), *in_standby[-2:]}
