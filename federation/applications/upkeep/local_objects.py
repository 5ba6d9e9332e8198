"""Notices what a person has created only in the member, for example with a script that still has its kubeconfig."""

import asyncio
from collections.abc import Iterable

from cluster.clock import monotonic
from cluster.data.applications.carrying.table import LOCAL
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.members.access import READ_TIMEOUT
from federation.applications.members.local_objects import missing_endpoints, unfederated_objects
from federation.applications.upkeep.job import CLAIMS_SECONDS, STANDBY_SECONDS, Job

_MAX_LISTED = 5
_READ_SECONDS = 120.0
"""Seconds between readings while no Pod, Service or Secret of the namespace changes."""


class CheckLocalObjects(Job):
    gives_way = True
    _basis: tuple[object, float] = None, 0.0
    """What the last reading without a problem depended on, and until when it counts."""

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        is_wanted = situation.declared.is_whole_namespace and not situation.operations
        return [(state.cluster, (state.origin, set(situation.candidates)))] if is_wanted else []

    async def run(self, state: DataState, situation: Situation) -> float:
        namespace, members, templates = self.key.namespace, self.tools.members, self.data.templates
        version, (before, until) = members.version(self.cluster, namespace), self._basis
        if self.is_routine and version == before and monotonic() < until:
            return STANDBY_SECONDS
        standbys = {name: members.client(name) for name in situation.candidates if name != self.cluster}
        async with asyncio.timeout(READ_TIMEOUT):
            titles = await unfederated_objects(self.member, namespace, lambda ref: templates.get(ref) is not None)
            lacking = await missing_endpoints(self.member, namespace, standbys)
        optional = f"if the application works without it, label it {LOCAL}=true in {self.cluster}"
        problems = [Problem(Reason.NOT_FEDERATED, f"{why}; create it there too, or {optional}") for why in lacking]
        for title in titles:
            why = f"{title} exists only in {self.cluster}, so it would not fail over; take it over, or {optional}"
            problems.append(Problem(Reason.NOT_FEDERATED, why, f"federate protect {namespace}"))
        self.checks.local_objects = tuple(problems[:_MAX_LISTED])
        self._basis = version, 0.0 if problems else monotonic() + _READ_SECONDS
        return 2 * CLAIMS_SECONDS if problems else STANDBY_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.local_objects = ()
