"""Implements `federate status --acknowledge`, for a finding that changes an application's state and for a problem."""

import datetime as dt
from collections.abc import Collection

from cluster.api.problems import kinds
from cluster.api.problems.records import place_of
from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.applications.selection import list_all
from cluster.notifications.listing import read_problems
from cluster.waiting import Wait
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import PLACEMENTS
from federation.applications.decisions.findings import ACKNOWLEDGED, acknowledged_in, id_in
from federation.applications.state.reading import read_states
from federation.errors import WrongInputError

_EFFECT_SECONDS = 30.0


async def acknowledge(api: ApiClient, findings: Collection[str], until: dt.date | None) -> None:
    """Record the acknowledgments, and wait until the statuses reflect them. Raises WrongInputError or ApiError."""
    stored = await get_or_none(api, CONFIG_MAPS, ACKNOWLEDGED, SYSTEM_NAMESPACE)
    problems = (await read_problems(api)).problems
    places = [place_of(each) for each in problems if place_of(each)[1].name in each.remedy]  # it offers this command
    listed = {key.name: (resource, key) for resource, key in places}
    known = {*await _open_findings(api), *((stored or {}).get("data") or ()), *listed}
    if unknown := sorted(set(findings) - known):
        raise WrongInputError(
            f"there is no finding {', '.join(unknown)}",
            why=f"these can be acknowledged: {', '.join(sorted(known)) or 'none'}",
            next_step="`federate status --check` shows the command for each.",
        )
    change = {"metadata": {"annotations": {kinds.ACKNOWLEDGED: (until or dt.date.max).isoformat()}}}
    for resource, key in (listed[name] for name in findings if name in listed):
        await api.patch(resource, key.name, change, namespace=key.namespace)
    if not (data := dict.fromkeys(set(findings) - listed.keys(), until.isoformat() if until else "")):
        return
    if stored is None:
        await api.create(CONFIG_MAPS, {"metadata": {"name": ACKNOWLEDGED}, "data": data}, namespace=SYSTEM_NAMESPACE)
    else:
        await api.patch(CONFIG_MAPS, ACKNOWLEDGED, {"data": data}, namespace=SYSTEM_NAMESPACE)
    wait, active = Wait(_EFFECT_SECONDS, 0.5), acknowledged_in({"data": data}, utc_now().date())
    while active.keys() & await _open_findings(api) and await wait.pause():
        pass


async def _open_findings(api: ApiClient) -> set[str]:
    states = (await read_states(api, await list_all(api, PLACEMENTS))).values()
    return {id_in(problem.command) for state in states for problem in (*state.holds, *state.warnings)} - {""}
