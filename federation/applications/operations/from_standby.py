"""Compares a warm standby's copy with the backups, and makes it the application's claims."""

import asyncio
import logging
from collections.abc import Sequence

from msgspec.structs import replace

from cluster.client.rest import ApiClient
from cluster.data.applications.changes.claims import find_stale_claims
from cluster.data.applications.contents import ClaimSet, contents_of
from cluster.data.applications.operated_claims import is_operated_by
from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, RESTORES
from cluster.data.standbys.record import StandbyCopy
from cluster.data.waiting import for_each, wait_until
from cluster.machinery.objects import Object, name_of
from cluster.problems import Problem
from federation.api.records.state import Place, ReportedBackup, Restored, RestoreReport
from federation.applications.decisions.places import age_at, replaces_backup
from federation.applications.decisions.situation import Inspection
from federation.applications.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.applications.members.requests import inspect_repository
from federation.applications.members.restores import FAILOVER
from federation.applications.operations.attempts import next_attempt
from federation.applications.operations.context import Context
from federation.applications.operations.decider import Decider
from federation.applications.operations.losses import loss_of, why_superseded
from federation.applications.standby.updates import WarmStandbys
from federation.applications.state.data import ApplicationData
from federation.membership.retention.marks import is_retained
from federation.membership.retention.unmerged import is_unmerged, mark_unmerged
from federation.placement.volumes.patterns import matches

log = logging.getLogger(__name__)

PROMOTION_SECONDS = 180.0
INSPECTION_SECONDS = (15.0, 90.0)
"""The least and the most that a failover waits for the repository. It waits longer for an older copy."""


class FromStandby:
    def __init__(self, data: ApplicationData, standbys: WarmStandbys, context: Context) -> None:
        self._data, self._standbys, self._context = data, standbys, context

    async def inspect(self, decider: Decider, cluster: str, copy: StandbyCopy, skip: Sequence[str]) -> Inspection:
        """Let the standby read the repository. A source that is cut off may have taken backups after the copy."""
        state, situation = decider.state, decider.situation
        least, most = INSPECTION_SECONDS
        seconds = min(most, max(least, (situation.now - copy.time).total_seconds() / 3))
        try:
            async with asyncio.timeout(seconds if state.cluster else most):
                schedule, origin = self._data.rendered(situation.key, cluster), state.origin if state.cluster else ""
                member = self._context.member(cluster)
                return await inspect_repository(member, schedule, "standby", origin=origin, skip=skip)
        except FAILURES as error:
            return Inspection(error=str(error) or f"it did not answer within {seconds:.0f} s")

    async def promote(self, decider: Decider, cluster: str, copy: StandbyCopy, backup: ReportedBackup) -> None:
        """Make the copy the application's claims. Raises one of FAILURES; a later restore then sets them aside."""

        async def obstacle() -> str:
            try:
                await self._promote(decider, cluster, copy, backup)
            except FAILURES as error:
                return describe_failure(error)
            return ""

        async with asyncio.timeout(PROMOTION_SECONDS):
            await wait_until(obstacle, READ_TIMEOUT)

    async def _promote(self, decider: Decider, cluster: str, copy: StandbyCopy, backup: ReportedBackup) -> None:
        key = decider.situation.key
        member, storage = self._context.member(cluster), self._standbys.storage(key, cluster)
        async with self._standbys.lock(key, cluster):
            await wait_until(lambda: _why_restoring(member, *key), READ_TIMEOUT)
            old = await _replaced_claims(decider, cluster, member, copy)
            if next_attempt(decider, cluster, backup).unmerged:
                await for_each(old, lambda claim: mark_unmerged(member, claim, key.name))
                old = [await member.get(CLAIMS, name_of(claim), namespace=key.namespace) for claim in old]
            await storage.promote(copy, max(copy.sequence, backup.sequence), old, log.info)


async def _replaced_claims(decider: Decider, cluster: str, member: ApiClient, copy: StandbyCopy) -> list[Object]:
    """Return the claims to set aside. Raises BackupError if one with a needed name may be another application's."""
    state, situation, chosen = decider.state, decider.situation, decider.operation.spec.claims
    listed = await list_all(member, CLAIMS, situation.key.namespace)
    present = [claim for claim in listed if claim["spec"].get("volumeName") not in copy.volumes.values()]
    old = [each for each in present if name_of(each) in copy.claims or matches(name_of(each), chosen or state.claims)]
    for claim in () if state.claims or cluster == state.cluster else old:
        copied = copy.contents.get(name_of(claim))
        is_earlier = copied is not None and copied.has(contents_of(claim).id, 0)  # the application has run on it
        is_marked = is_retained(claim) or is_unmerged(claim)
        if not (is_earlier or is_marked or is_operated_by(claim, situation.declared.operated)):
            raise BackupError(f"nothing shows that claim {name_of(claim)} belongs to this application")
    if chosen or not situation.declared.operated:
        return old
    stale = await find_stale_claims(member, present, copy.claims.values(), ClaimSet())
    return [*old, *(claim for claim in stale if claim not in old)]


def continued_backup(
    decider: Decider, copy: StandbyCopy, found: Inspection, skip: Sequence[str]
) -> ReportedBackup | None:
    """Return the last backup that the copy continues, or None if a backup has to be restored instead. Pure."""
    state = decider.state
    if found.error and (state.takes_over or not state.cluster):
        return None  # only the repository can tell whether the copy's origin is the current one
    if not state.cluster and (found.backup is None or found.backup.origin != copy.origin):
        return None
    known = [backup for backup in (found.backup, state.backup if state.cluster else None) if backup]
    newest = max(known, key=lambda backup: backup.sequence, default=None)
    if any(not replaces_backup(copy, each) for each in known if each.name not in skip):
        return None
    return found.backup if newest is not None and newest.name in skip and found.backup else newest


def restored_from(
    decider: Decider, place: Place, copy: StandbyCopy, backup: ReportedBackup, found: Inspection
) -> Restored | Problem:
    """Return what the copy loses, or why the repository forbids it. Pure."""
    if hold := why_superseded(decider, RestoreReport("", current_line=found.line), copy.origin):
        return hold
    is_last = decider.is_last_copy(copy)
    restored = loss_of(decider, backup, place.time, place.earlier, copy.claims, is_last=is_last)
    age = age_at(restored.last_contact or restored.time, place.since, decider.state)
    return replace(restored, copy_time=place.time, age_seconds=age)


async def _why_restoring(member: ApiClient, namespace: str, schedule: str) -> str:
    restores = await list_all(member, RESTORES, namespace, FAILOVER)
    return next(
        (f"VolumeRestore {name_of(obj)} has not ended" for obj in restores if obj["spec"]["schedule"] == schedule), ""
    )
