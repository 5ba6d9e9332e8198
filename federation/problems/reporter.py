"""Exports the federation's problems as metrics, and sends them to the receivers. An error ends no other controller."""

import asyncio
import datetime as dt
from collections import Counter
from collections.abc import Mapping

from yarl import URL

from cluster.client.informer import Informer
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.notifications.notifier import Notifier
from cluster.problems import Findings
from cluster.process.supervision import restart_on_error
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import DNS_RECORD_SETS
from federation.applications.operations.deletions.record import deletions_in
from federation.applications.state.data import ApplicationData
from federation.applications.status.groups import data_summaries
from federation.applications.status.summary import PROTECTED
from federation.controllers.member_sync.sources import Sources
from federation.dns.cluster_problems import FIELD as DNS_PROBLEMS
from federation.problems.find import CERTIFICATES, Observed, find_problems

METRICS_SECONDS = 30.0
CONNECT_SECONDS = 3.0

PROBLEMS = Gauge("hanse_federation_problems", "Current problems, except those of hosts.", ("kind", "severity"))
DATA_PROTECTED = Gauge(
    "hanse_federation_data_protected", "1 if an application could fail over now.", ("namespace", "schedule", "cluster")
)
LAST_BACKUP = Gauge(
    "hanse_federation_last_backup_timestamp_seconds", "When an application was backed up.", ("namespace", "schedule")
)
LAST_RESTORE = Gauge(
    "hanse_federation_last_restore_timestamp_seconds",
    "When an application last switched to restored data.",
    ("namespace", "schedule"),
)
LAST_DRILL = Gauge(
    "hanse_federation_last_drill_timestamp_seconds",
    "When a drill last recovered an application.",
    ("namespace", "schedule", "cluster"),
)
DRILL_DURATION = Gauge(
    "hanse_federation_last_drill_duration_seconds", "How long that took.", ("namespace", "schedule", "cluster")
)
OBJECTIVE = Gauge(
    "hanse_federation_data_objective_seconds",
    "The loss or the recovery time that a policy accepts.",
    ("namespace", "schedule", "objective"),
)
MEASURED = Gauge(
    "hanse_federation_data_measured_seconds",
    "The measured loss or recovery time of an application with objectives.",
    ("namespace", "schedule", "objective"),
)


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
        self._client, self._sources, self._secrets, self._name, self._hosts = client, sources, secrets, name, hosts
        self._data = data
        # The watches would take connections from the shared pool.
        self._reading = ApiClient(client.config, user_agent="hanse-federation-problems", connections=0)
        self._record_sets = Informer(self._reading, DNS_RECORD_SETS, keep=_conditions_only)
        self._certificates = Informer(self._reading, CERTIFICATES, keep=_conditions_only)
        self._exported: set[tuple[Gauge, tuple[str, ...]]] = set()
        self._silent_since: dict[str, dt.datetime] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        own, sources = (self._record_sets, self._certificates), self._sources
        async with self._reading, asyncio.TaskGroup() as tasks:
            for informer in own:
                tasks.create_task(informer.run(), name=f"problems of {informer.resource.plural}")
            for informer in (*own, self._secrets, sources.clusters, sources.placements, sources.cluster_placements):
                await informer.wait_synced()
            await self._data.started.wait()
            tasks.create_task(restart_on_error("metrics of problems", self._export, METRICS_SECONDS))
            await Notifier(self._client, self._secrets, SYSTEM_NAMESPACE, f"federation/{self._name}", self._find).run()

    def _observed(self) -> Observed:
        sources = self._sources
        placements = [*sources.placements.list(), *sources.cluster_placements.list()]
        own = self._record_sets.list(), self._certificates.list()
        states = {key: self._data.stored_part(key).state for key in self._data.schedules()}
        return Observed(sources.clusters.list(), placements, *own, deletions_in(self._secrets.list()), states)

    async def _find(self) -> Findings:
        silent, now = await silent_hosts(self._hosts), utc_now()
        self._silent_since = {name: self._silent_since.get(name, now) for name in silent}
        return Findings(find_problems(self._observed()._replace(silent_hosts=self._silent_since, name=self._name), now))

    async def _export(self) -> None:
        while True:
            values = self._metric_values()
            for gauge, labels in self._exported - set(values):
                gauge.forget(*labels)
            for (gauge, labels), value in values.items():
                gauge.set(value, *labels)
            self._exported = set(values)
            await asyncio.sleep(METRICS_SECONDS)

    def _metric_values(self) -> dict[tuple[Gauge, tuple[str, ...]], float]:
        observed, now = self._observed(), utc_now()
        counts = Counter((problem.reason, problem.severity.value) for problem in find_problems(observed, now))
        values: dict[tuple[Gauge, tuple[str, ...]], float] = {(PROBLEMS, labels): n for labels, n in counts.items()}
        for summary in data_summaries(observed.states, observed.clusters, now):
            key = (summary["namespace"], summary["name"])
            values[DATA_PROTECTED, (*key, summary["cluster"])] = float(summary["state"] == PROTECTED)
            if summary["backupTime"]:
                values[LAST_BACKUP, key] = parse_time(summary["backupTime"]).timestamp()
            if summary["lastRestore"]:
                values[LAST_RESTORE, key] = parse_time(summary["lastRestore"]["switchTime"]).timestamp()
            for drill in summary["drills"]:
                if recovery := drill["lastRecovery"]:
                    values[LAST_DRILL, (*key, drill["cluster"])] = parse_time(recovery["time"]).timestamp()
                    values[DRILL_DURATION, (*key, drill["cluster"])] = recovery["seconds"]
            for name, objective in (summary["objectives"] or {}).items():
                for gauge, field in ((OBJECTIVE, "objectiveSeconds"), (MEASURED, "measuredSeconds")):
                    if objective[field] is not None:
                        values[gauge, (*key, name)] = objective[field]
        return values
