"""Finds out whether a standby has room for all applications that the loss of one site would bring to it."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence

from cluster.backups.layout import Site, why_not_all_fit
from cluster.machinery.objects import Key, Object
from cluster.problems import Problem
from federation.failover.applications.data import ApplicationData
from federation.failover.choice.places import ADVISORY, first_usable
from federation.failover.choice.situation import Situation
from federation.failover.members.access import READ_TIMEOUT, Members
from federation.failover.records.reasons import Reason


def _would_arrive(data: ApplicationData, key: Key, source: str, standby: str) -> bool:
    """One whose standby has not been checked yet counts, and one that could not start there by itself does not."""
    if (state := data.state_of(key)) is None or state.cluster != source or state.is_busy or not state.places:
        return False
    problem = data.checks_of(key).standbys.get(standby)
    is_chosen = (first_usable(state.places) or state.places[0]).cluster == standby
    return is_chosen and (problem is None or problem.reason in ADVISORY)


def lack_of_room(site: Site, arriving: Mapping[Key, Sequence[Object]], source: str, standby: str) -> Problem | None:
    """Return why the standby's nodes could not run the Pods of all these applications together. Pure."""
    pods: dict[str, list[Object]] = defaultdict(list)
    for key, own in arriving.items():
        pods[key.namespace] += own
    what = f"standby {standby} has no room for the {len(arriving)} applications that would arrive from {source}"
    return Problem(Reason.CANNOT_SCHEDULE, f"{what}: {why}") if (why := why_not_all_fit(site, pods)) else None


async def check_room(
    data: ApplicationData, members: Members, source: str, standby: str, situation: Situation, *, cached: bool
) -> None:
    """
    Record the result for each of those applications. Raises one of FAILURES.

    Only the first of them repeats the search, or its cost would grow with the square of their number.
    """
    own, room = situation.key, data.checks_of(situation.key).room
    arriving = sorted(key for key in data.schedules() if _would_arrive(data, key, source, standby))
    if own not in arriving or len(arriving) == 1 or standby in situation.growing:
        room.pop(standby, None)
        return
    if own != arriving[0] and standby in room:
        return
    async with asyncio.timeout(READ_TIMEOUT):
        site = await members.site_reader(standby, cached=cached).read(members.client(standby, cached=cached))
    problem = lack_of_room(site, {key: data.essential_pods(key, standby) for key in arriving}, source, standby)
    for key in arriving:
        results = data.checks_of(key).room
        is_changed, results[standby] = results.get(standby) != problem, problem
        if is_changed:
            data.replan(key)
