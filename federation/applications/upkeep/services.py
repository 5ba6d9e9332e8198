"""Notices that an application needs a Service of another namespace, which a failover would leave behind."""

import asyncio
from collections.abc import Iterable

from cluster.clock import monotonic
from cluster.machinery.objects import Key, key_of
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.inventory.services import OPTIONAL_SERVICES, ServiceUse, optional_services
from federation.applications.members.access import READ_TIMEOUT
from federation.applications.members.services import read_uses, unserved_uses
from federation.applications.upkeep.job import STANDBY_SECONDS, Job, Tools

_READ_SECONDS = 600.0
"""Seconds between readings while no Pod or Secret of the namespace changes."""
_MAX_PROBLEMS = 5


class CheckServices(Job):
    gives_way = True

    def __init__(self, tools: Tools, key: Key, cluster: str) -> None:
        super().__init__(tools, key, cluster)
        self._uses: list[ServiceUse] = []
        self._basis: tuple[object, float] = None, 0.0
        """What the uses were read from, and until when they count."""

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        trigger = state.origin, situation.images, set(situation.candidates), optional_services(situation.schedule)
        return [] if situation.operations else [(state.cluster, (trigger, _group_of(situation)))]

    async def run(self, state: DataState, situation: Situation) -> float:
        members, (namespace, name) = self.tools.members, self.key
        version, (before, until) = members.version(self.cluster, namespace), self._basis
        async with asyncio.timeout(READ_TIMEOUT):
            if not self.is_routine or version != before or monotonic() >= until:
                # The other namespace may have failed over, so that this cluster no longer has the Service.
                federated = set(map(key_of, self.data.templates.list_kind("", "Service")))
                self._uses = await read_uses(self.member, namespace, federated)
                self._basis = version, monotonic() + _READ_SECONDS
            optional, group = optional_services(situation.schedule), _group_of(situation)
            needed = [use for use in self._uses if use.service not in optional and use.service.namespace not in group]
            clusters = sorted({self.cluster, *situation.candidates})
            described = await unserved_uses(needed, {each: members.client(each) for each in clusters if needed})
        advice = (
            f"protect both together, or if it is not needed, annotate BackupSchedule {name} with {OPTIONAL_SERVICES}"
        )
        self.checks.services = tuple(
            Problem(
                Reason.USES_OTHER_NAMESPACE, f"{text}; {advice}", f"federate protect {namespace} {service.namespace}"
            )
            for service, text in list(described.items())[:_MAX_PROBLEMS]
        )
        return STANDBY_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.services = ()


def _group_of(situation: Situation) -> set[str]:
    return {peer.key.namespace for peer in situation.peers}
