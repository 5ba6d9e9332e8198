"""Gives the shared reporter the federation's problems, and exports its metrics. An error ends no other controller."""

import asyncio
import datetime as dt
from collections.abc import Mapping

from msgspec.structs import replace
from yarl import URL

from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object
from cluster.notifications import receivers
from cluster.notifications.reporter import Reporter
from cluster.problems import Findings, Problem, Ref
from cluster.process.supervision import restart_on_error
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.state import DataState
from federation.api.resources import DNS_RECORD_SETS
from federation.applications.command.keys.holders import holders_among, key_warnings
from federation.applications.operations.deletions.record import deletions_in
from federation.applications.state.data import ApplicationData
from federation.applications.status.groups import data_summaries
from federation.controllers.member_sync.sources import Sources
from federation.dns.cluster_problems import FIELD as DNS_PROBLEMS
from federation.problems import metrics
from federation.problems.find import CERTIFICATES, Observed, find_problems

METRICS_SECONDS = 30.0
CONNECT_SECONDS = 3.0


def _conditions_only(obj: Object) -> Object:
    metadata = {key: obj["metadata"][key] for key in ("name", "namespace", "uid", "resourceVersion")}
    status = obj.get("status") or {}
    return {"metadata": metadata, "status": {field: status.get(field) or [] for field in ("conditions", DNS_PROBLEMS)}}


async def _accepts_connections(url: URL) -> bool:
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            _, writer = await asyncio.open_connection(url.host, url.port)
    except OSError:
        return False
    writer.transport.abort()
    return True


async def silent_hosts(hosts: Mapping[str, URL]) -> list[str]:
    responses = await asyncio.gather(*map(_accepts_connections, hosts.values()))
    return [name for name, is_up in zip(hosts, responses, strict=True) if not is_up]


class ProblemReporter:
    """`hosts` has the etcd URL of each other host. The caller runs `sources` and `secrets`."""

    def __init__(
        self,
        client: ApiClient,
        sources: Sources,
        data: ApplicationData,
        secrets: Informer,
        name: str,
        hosts: Mapping[str, URL],
    ) -> None:
        self._sources, self._data, self._secrets, self._name, self._hosts = sources, data, secrets, name, hosts
        self._reporter = Reporter(client, secrets, SYSTEM_NAMESPACE, f"federation/{name}", self._find)
        # The watches would take connections from the shared pool.
        self._reading = ApiClient(client.config, user_agent="hanse-federation-problems", connections=0)
        self._record_sets = Informer(self._reading, DNS_RECORD_SETS, keep=_conditions_only)
        self._certificates = Informer(self._reading, CERTIFICATES, keep=_conditions_only)
        self._exported: metrics.Values = {}
        self._key_warnings: list[str] = []
        self._silent_since: dict[str, dt.datetime] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        own, sources = (self._record_sets, self._certificates), self._sources
        async with self._reading, asyncio.TaskGroup() as tasks:
            for informer in own:
                tasks.create_task(informer.run(), name=f"problems of {informer.resource.plural}")
            for informer in (*own, self._secrets, sources.clusters, sources.placements, sources.cluster_placements):
                await informer.wait_synced()
            await sources.templates.wait_synced()
            await self._data.started.wait()
            tasks.create_task(restart_on_error("metrics of problems", self._export, METRICS_SECONDS))
            await self._reporter.run()

    def _states(self) -> dict[Key, DataState]:
        return {key: self._data.stored_part(key).state for key in self._data.schedules()}

    async def _find(self) -> Findings:
        silent, now, sources = await silent_hosts(self._hosts), utc_now(), self._sources
        self._silent_since = {name: self._silent_since.get(name, now) for name in silent}
        observed = Observed(
            sources.clusters.list(),
            [*sources.placements.list(), *sources.cluster_placements.list()],
            self._record_sets.list(),
            self._certificates.list(),
            deletions_in(self._secrets.list()),
            self._states(),
            self._silent_since,
            self._name,
            self._key_warnings,
            self._secrets.get(Key(SYSTEM_NAMESPACE, receivers.NAME)) or {},
        )
        return Findings(list(map(self._with_place, find_problems(observed, now))))

    def _with_place(self, problem: Problem) -> Problem:
        """List a problem for administrators if its namespace is going away, and so takes no new object."""
        if not ((about := problem.about) and about.namespace):
            return problem
        namespace = self._sources.templates.namespace(about.namespace)
        if namespace and not namespace["metadata"].get("deletionTimestamp"):
            return problem
        return replace(problem, about=Ref(about.kind, name=f"{about.namespace}/{about.name}"))

    async def _export(self) -> None:
        """Export the metrics, and compare the bucket keys, which takes too long for each pass."""
        while True:
            states, stored = self._states(), self._sources.templates.list_stored
            holders = holders_among(stored(SCHEDULES.group, SCHEDULES.kind, ""), stored("", "Secret", ""))
            self._key_warnings = key_warnings(holders) if states else []
            summaries = data_summaries(states, self._sources.clusters.list(), utc_now())
            before, self._exported = self._exported, metrics.metric_values(self._reporter.shown, summaries)
            metrics.export(before, self._exported)
            await asyncio.sleep(METRICS_SECONDS)
