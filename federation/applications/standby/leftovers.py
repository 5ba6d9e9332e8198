"""Deletes or keeps the standby's claims that its record no longer names. Raises BackupError or ApiError."""

import datetime as dt
import logging
from collections.abc import Sequence

from cluster.clock import utc_now
from cluster.data.errors import BackupError
from cluster.data.standbys.record import StandbyCopy, standby_names
from cluster.data.standbys.storage import StandbyStorage, has_any
from cluster.machinery.objects import Object, name_of
from cluster.machinery.timestamps import parse_time
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Situation
from federation.applications.standby.source import SourceClaims
from federation.membership.retention.unmerged import mark_unmerged
from federation.placement.volumes.patterns import matches

log = logging.getLogger(__name__)

_OPERATOR_TIME = dt.timedelta(minutes=2)
"""An operator that still needs a deleted claim creates it again within this time."""


async def retire(storage: StandbyStorage, copy: StandbyCopy) -> None:
    """Keep the copy's files in retained claims, as writes that the application lacks."""
    for claim in (await storage.own_claims_with(dict.fromkeys(copy.claims, copy))).values():
        await mark_unmerged(storage.client, claim, storage.schedule)
    await storage.retire(copy)


async def dispose_of_leftovers(
    storage: StandbyStorage,
    copy: StandbyCopy | None,
    points: Sequence[StandbyCopy],
    source: SourceClaims,
    state: DataState,
    situation: Situation,
) -> dict[str, StandbyCopy]:
    """Delete or retain the leftover claims, except those that the application may still need. Return their copies."""
    waiting = {}
    for claim, part in await storage.leftovers(copy):
        if part is None:
            # An update that is to give it its first copy continues with it.
            is_next = any(name_of(claim) in standby_names(name) for name in source.intact)
            is_unneeded = not is_next or (copy is not None and copy.time > _created(claim))
            if is_unneeded and not has_any(claim, points):
                await storage.delete(claim)
            continue
        (name,) = part.claims
        if name in source.intact:  # if it is back with its files, the next update continues from this copy
            is_needed = part.origin == state.origin and part.is_contained_in(source.intact)
        else:
            is_needed = _may_return(part, source, state, situation)
        if is_needed and name not in (copy.claims if copy else ()):
            waiting[name] = part
            continue
        try:
            if not part.is_contained_in(source.intact) or (part.earlier and name not in source.intact):
                await retire(storage, part)
            await storage.delete(claim)
        except BackupError as error:  # the other claims' updates do not depend on it
            log.warning("cannot set aside claim %s of the standby of %s: %s", name_of(claim), situation.key, error)
    return waiting


def _created(claim: Object) -> dt.datetime:
    return parse_time(claim["metadata"]["creationTimestamp"])


def _may_return(part: StandbyCopy, source: SourceClaims, state: DataState, situation: Situation) -> bool:
    (name,) = part.claims
    is_recent = situation.declared.may_be_operated(name) and utc_now() - part.time < _OPERATOR_TIME
    is_deleted = part.origin == state.origin and matches(name, situation.deleted_claims)
    # The claim of an orphaned StatefulSet is still in use, and belongs to the application again after the next apply.
    is_orphaned = (reading := situation.source(state)) is not None and name in reading.others
    return (
        is_recent
        or is_deleted
        or is_orphaned
        or name in (*source.broken, *(state.backup.claims if state.backup else ()))
    )
