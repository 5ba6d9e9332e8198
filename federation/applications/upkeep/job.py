"""One piece of recurring work on an application in one cluster."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import ClassVar

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.members.access import Members
from federation.applications.standby.updates import WarmStandbys
from federation.applications.state.data import ApplicationData

TICK, RETRY, CLAIMS_SECONDS, STANDBY_SECONDS = 1.0, 3.0, 5.0, 60.0  # seconds


@dataclass(frozen=True, slots=True)
class Tools:
    data: ApplicationData
    members: Members
    standbys: WarmStandbys


class Job:
    """It exists for as long as `wanted` names its cluster, and that cluster is reachable."""

    needs_data: ClassVar[bool] = True
    """Whether it runs while a cluster has the data, or while none has."""
    gives_way: ClassVar[bool] = False
    """Whether its routine runs wait for the moves and failovers of other applications."""
    can_wait: ClassVar[bool] = False
    """Whether all its runs wait until the other applications that fail over to its cluster run."""

    def __init__(self, tools: Tools, key: Key, cluster: str) -> None:
        self.tools, self.data, self.key, self.cluster = tools, tools.data, key, cluster
        self.is_routine = False
        """It is repeated for no other reason than time, so it may read from caches."""

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        """Return each cluster that needs the job, with a value whose change cancels and repeats it."""
        raise NotImplementedError

    async def run(self, state: DataState, situation: Situation) -> float:
        """Return the seconds until it is due again. Raises one of FAILURES."""
        raise NotImplementedError

    def forget(self, checks: Checks) -> None:
        """Remove its results. What was read before an outage says nothing about the cluster that returns."""

    async def clean_up(self) -> None:
        """Remove what it has created, after the application's deletion. Raises one of FAILURES."""

    @property
    def takes_turns(self) -> bool:
        """Whether the next run is so costly that a cluster gets only a few of its kind at a time."""
        return False

    @property
    def checks(self) -> Checks:
        return self.data.checks_of(self.key)

    @property
    def member(self) -> ApiClient:
        """Raises MemberError."""
        return self.tools.members.client(self.cluster, cached=self.is_routine)
