"""Finds out whether a standby, with all that its pools can add, has room for the applications of a lost site."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import chain

from cluster.data.applications.scheduling.layout import Site, why_not_all_fit
from cluster.machinery.objects import Key, Object
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.applications.decisions.places import ADVISORY, first_usable
from federation.applications.decisions.situation import Situation
from federation.applications.members.access import READ_TIMEOUT, Members
from federation.applications.standby.pool_nodes import nodes_to_add
from federation.applications.state.data import ApplicationData


def _would_arrive(data: ApplicationData, key: Key, source: str, standby: str) -> bool:
    """One whose standby has not been checked yet counts, and one that could not start there by itself does not."""
    if (state := data.state_of(key)) is None or state.cluster != source or state.is_busy or not state.places:
        return False
    problem = data.checks_of(key).standbys.get(standby)
    is_chosen = (first_usable(state.places) or state.places[0]).cluster == standby
    return is_chosen and (problem is None or problem.reason in ADVISORY)


def lack_of_room(
    site: Site,
    arriving: Mapping[Key, Sequence[Object]],
    source: str,
    standby: str,
    pools: Sequence[Object] = (),
    replicas: Sequence[Object] = (),
) -> Problem | None:
    """
    Return why the standby's nodes could not run the essential Pods of all these applications together. Pure.

    The `replicas` take their room first, because the scheduler may place them long before the Pod of a database.
    """
    pods: dict[str, list[Object]] = defaultdict(list)
    for key, own in arriving.items():
        pods[key.namespace] += own
    added = list(nodes_to_add(pools, site.nodes, [*chain(*arriving.values()), *replicas]))
    if not (why := why_not_all_fit(replace(site, nodes=[*site.nodes, *added]), pods, replicas)):
        return None
    who = (
        f"the {len(arriving)} applications that would arrive from {source}" if len(arriving) > 1 else "the application"
    )
    who += " with all replicas" if replicas else ""
    if any(pool["headroom"] for pool in pools):
        why = f"standby {standby} has no room for {who}, even with its pools at their maximum: {why}"
        return Problem(Reason.CANNOT_SCHEDULE, f"{why}; raise a pool's maximum, or give it larger nodes")
    return Problem(Reason.CANNOT_SCHEDULE, f"standby {standby} has no room for {who}: {why}")


async def check_room(
    data: ApplicationData, members: Members, source: str, standby: str, situation: Situation, *, cached: bool
) -> None:
    """
    Record the result for each of those applications. Raises one of FAILURES.

    Only the first of them repeats the search, or its cost would grow with the square of their number.
    """
    own, room = situation.key, data.checks_of(situation.key).room
    arriving = sorted(key for key in data.schedules() if _would_arrive(data, key, source, standby))
    # No other check covers a standby that can grow, and a failover may come to choose it.
    if own not in arriving:
        arriving = [own]
    if len(arriving) == 1 and standby not in situation.growing and not data.replicas(own, standby):
        room.pop(standby, None)
        return
    if own != arriving[0] and standby in room:
        return
    async with asyncio.timeout(READ_TIMEOUT):
        site = await members.site_reader(standby, cached=cached).read(members.client(standby, cached=cached))
    pods = {key: data.essential_pods(key, standby) for key in arriving}
    replicas = [pod for key in arriving for pod in data.replicas(key, standby)]
    problem = lack_of_room(site, pods, source, standby, data.pools_in(standby), replicas)
    for key in arriving:
        results = data.checks_of(key).room
        is_changed, results[standby] = results.get(standby) != problem, problem
        if is_changed:
            data.replan(key)
