"""
Maintains each Cluster's health status. For push-mode members it also collects facts and keeps the access current.

Members are probed concurrently, so a hung member delays no other. Pull-mode members are tracked by their Leases and
report their own facts. The status is written only when it changes. federation.membership.health interprets the results.
"""

import asyncio
import contextlib
import datetime as dt
import logging
from collections.abc import Callable, Mapping

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Key, Object, annotations_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.notifications.receivers import NAME as RECEIVERS, reaches_a_person
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.controllers.member_sync.deletion_brake import DELETIONS_WAIT
from federation.membership import facts, health, versions
from federation.membership.access import USER_AGENT, keep_access
from federation.membership.agents import EXCUSE, HEARTBEAT, is_pull, lease_name, version_in
from federation.membership.cluster_status import status_of
from federation.membership.health import CREDENTIALS_MISSING, PROBE_INTERVAL, Health, Isolation, Miss, isolation_of
from federation.membership.heartbeats import Heartbeats, excuse_in, is_late
from federation.membership.isolation.evidence import Evidence
from federation.membership.isolation.holds import confirmed_start, is_confirmed_lost, is_isolated_from
from federation.membership.member_clients import Member, MemberClients, MemberError, secret_name, tunnel_config
from federation.membership.peer_probes import peer_votes
from federation.membership.probe import Prober
from federation.membership.remedies import restarts_only_services
from federation.membership.reported_problems import HAS_RECEIVER, collect_problems
from federation.membership.tokens import renewal_time
from federation.membership.trust import bundle_in, succeeds, with_bundle

log = logging.getLogger(__name__)

FACTS_INTERVAL, FACTS_SECONDS = 30.0, 15.0
"""Seconds between fact collections, and the timeout of each."""
MAX_BACKOFF = 2.0  # maximum backoff in seconds while the API server is down
STATUS_WRITERS = 16
"""Concurrent status writes. No member is probed until all of a round are done."""
MAX_BACKDATING = 30.0
"""The seconds that an election may take. A follower that saw a longer outage may have been cut off itself."""


class ClusterStatusController:
    """
    Tracks the health of all member clusters. Call `run` in a task.

    Only the leader writes. `outages` are those that it saw as a follower; they count once its own probes agree.
    """

    def __init__(
        self,
        client: ApiClient,
        clock: Callable[[], float] = monotonic,
        *,
        is_leader: bool = True,
        outages: Mapping[str, float] | None = None,
    ) -> None:
        self._client = client
        self._is_leader = is_leader
        self._earlier_outages = dict(outages or {})
        self._clock = clock
        self.clusters = Informer(client, CLUSTERS, last_backoff=MAX_BACKOFF)
        self.secrets = Informer(client, resources.SECRETS, namespace=SYSTEM_NAMESPACE, last_backoff=MAX_BACKOFF)
        self.leases = Informer(client, resources.LEASES, namespace=SYSTEM_NAMESPACE, label_selector=HEARTBEAT)
        self._heartbeats = Heartbeats()
        self._excuses = Heartbeats(lambda lease: annotations_of(lease).get(EXCUSE, ""))
        self._clients = MemberClients(USER_AGENT)
        self._prober = Prober()
        self._health: dict[str, Health] = {}
        self._facts: dict[str, Object] = {}
        self._problems: dict[str, Object] = {}
        self._due: dict[str, float] = {}
        """When each member's facts are next collected."""
        self._isolation = Isolation()
        self._has_judged = False
        self._evidence = Evidence(client, clock=clock)
        self._returning: frozenset[str] = frozenset()
        """The members that were suspect when isolation last ended."""
        self._collectors: dict[str, asyncio.Task[None]] = {}
        self._arrived = asyncio.Event()
        """Set when a Cluster, Secret or Lease is added, so that a joining member is probed before the next round."""
        self.clusters.add_handler(on_add=lambda _: self._arrived.set())
        self.secrets.add_handler(on_add=lambda _: self._arrived.set())
        self.leases.add_handler(on_add=lambda _: self._arrived.set())
        self.more_conditions: Callable[[str], list[Object]] = lambda _name: []
        """Returns additional conditions for a member by name, without timestamps."""

    @property
    def isolated(self) -> bool:
        """
        Whether the federation considers itself cut off from its members.

        Stays true until all recovered Clusters show Ready. They are updated separately, and other controllers must
        not act on a partial update.
        """
        if not self._has_judged:  # the previous leader's judgment stands
            return any(map(is_isolated_from, self.clusters.list()))
        return self._isolation.isolated or any(self._status_lags(name) for name in self._returning)

    def outages(self) -> dict[str, float]:
        """Return since when each Unreachable member has had that phase."""
        return {name: known.since for name, known in self._health.items() if known.phase == health.UNREACHABLE}

    def _status_lags(self, name: str) -> bool:
        """Return whether the member is healthy but its Cluster status does not show that yet."""
        cluster, current = self.clusters.get(Key("", name)), self._health.get(name)
        shown = (cluster.get("status") or {}).get("phase") if cluster is not None else None
        return current is not None and current.phase == health.READY and shown in (health.SUSPECT, health.UNREACHABLE)

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            async with self._prober, asyncio.TaskGroup() as tasks:
                tasks.create_task(self.clusters.run(), name="clusters")
                tasks.create_task(self.secrets.run(), name="members' credentials")
                tasks.create_task(self.leases.run(), name="members' heartbeats")
                for informer in (self.clusters, self.secrets, self.leases):
                    await informer.wait_synced()
                self._arrived.clear()  # existing members are covered by the first round
                if self._is_leader:
                    tasks.create_task(self._probe_new_members(tasks), name="members that join")
                    tasks.create_task(self._collect_evidence(), name="evidence against isolation")
                while True:
                    until = self._clock() + PROBE_INTERVAL
                    await self._round(tasks)
                    await asyncio.sleep(max(0.0, until - self._clock()))
        finally:
            await self._clients.close()

    def _present(self) -> dict[str, Object]:
        return {cluster["metadata"]["name"]: cluster for cluster in self.clusters.list()}

    async def _probe_new_members(self, tasks: asyncio.TaskGroup) -> None:
        """
        Probe each new member as soon as it appears, until cancelled.

        A regular round waits for the slowest member, which must not delay a join.
        """
        probing: dict[str, asyncio.Task[None]] = {}
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            probing = {name: task for name, task in probing.items() if not task.done()}
            for name, cluster in self._present().items():
                current = self._health.get(name, Health())
                is_new = current.answered is None and current.phase == health.PENDING
                if is_new and name not in probing and (is_pull(cluster) or self._secret(cluster) is not None):
                    probing[name] = tasks.create_task(
                        self._probe_new_member(name, cluster, tasks), name=f"{name} joins"
                    )

    async def _probe_new_member(self, name: str, cluster: Object, tasks: asyncio.TaskGroup) -> None:
        await self._check_health({name: cluster}, arriving=True)
        await self._update_status(name)
        self._collect_if_due(name, cluster, tasks)

    async def _check_health(self, clusters: Mapping[str, Object], *, arriving: bool = False) -> None:
        """
        Probe push-mode members concurrently and check heartbeats of the rest. `arriving` records no missed heartbeat.
        """
        await asyncio.gather(
            *(self._probe(name, cluster) for name, cluster in clusters.items() if not is_pull(cluster))
        )
        for name in [name for name, cluster in clusters.items() if is_pull(cluster)]:
            self._check_heartbeat(name, arriving=arriving)

    async def _round(self, tasks: asyncio.TaskGroup) -> None:
        present = self._present()
        push = {name for name, cluster in present.items() if not is_pull(cluster)}
        for known in (self._health, self._facts, self._problems, self._due, self._collectors):
            for name in [name for name in known if name not in present]:
                del known[name]
        for beats in (self._heartbeats, self._excuses):
            beats.forget_others(present.keys() - push)
        for name, cluster in present.items():
            if name not in self._health and (stored := self._stored_health(cluster)):
                self._health[name] = stored
        await self._check_health(present)
        self._judge_isolation()
        remaining = iter(present.items() if self._is_leader else ())

        async def update_statuses() -> None:
            for name, cluster in remaining:
                await self._update_status(name)
                self._collect_if_due(name, cluster, tasks)

        await asyncio.gather(*(update_statuses() for _ in range(min(STATUS_WRITERS, len(present)))))
        await self._prober.cancel_others(self._clients.in_use(push))
        await self._clients.close_unused(push)

    def _stored_health(self, cluster: Object) -> Health | None:
        """Continue where the previous leader stopped, so that a restart neither starts nor ends an outage."""
        phase = (cluster.get("status") or {}).get("phase")
        if phase not in (health.READY, health.SUSPECT, health.UNREACHABLE):
            return None
        if is_isolated_from(cluster):
            return Health(phase=phase, doubted=self._clock())
        return health.lost_alone(Health(phase=phase))

    def _judge_isolation(self) -> None:
        for name, cluster in self._present().items():
            is_proven = self._evidence.is_conclusive and name in self._isolation.doubtful
            if name in self._health and (is_proven or is_confirmed_lost(cluster)):
                self._health[name] = health.lost_alone(self._health[name])
        before, self._isolation = self._isolation, isolation_of(self._isolation, self._health, self._clock())
        if before.isolated and not self._isolation.isolated:
            self._returning = frozenset(before.doubtful)
        self._has_judged = True

    async def _collect_evidence(self) -> None:
        while True:
            await asyncio.sleep(PROBE_INTERVAL / 2)
            if self._isolation.isolated:
                responding = (known.phase == health.READY and not known.misses for known in self._health.values())
                await self._evidence.collect(reaches_a_member=any(responding))
            else:
                self._evidence.forget()

    def _collect_if_due(self, name: str, cluster: Object, tasks: asyncio.TaskGroup) -> None:
        current = self._health.get(name, Health())
        if is_pull(cluster):  # its agent reports the facts
            reported = bundle_in(cluster.get("status") or {})
            if reported and reported != (known := bundle_in(cluster["spec"])) and succeeds(reported, known):
                tasks.create_task(self._accept_bundle(cluster, reported), name=f"CAs of {name}")
            if (heartbeat := self._heartbeat(name)) is None or version_in(heartbeat):
                return
        if current.phase == health.READY and self._clock() >= self._due.get(name, 0.0):
            self._due[name] = self._clock() + FACTS_INTERVAL
            task, collect = self._collectors.get(name), self._read_version if is_pull(cluster) else self._collect_facts
            if task is None or task.done():
                self._collectors[name] = tasks.create_task(collect(name, cluster), name=f"facts of {name}")

    def _heartbeat(self, name: str) -> Object | None:
        return self.leases.get(Key(SYSTEM_NAMESPACE, lease_name(name)))

    async def _read_version(self, name: str, cluster: Object) -> None:
        """Record a pull-mode member's version, which an agent of 0.6.0 does not report. It needs the agent's tunnel."""
        try:
            config = tunnel_config(cluster, self._client.config)
            async with asyncio.timeout(FACTS_SECONDS), ApiClient(config, user_agent=USER_AGENT) as member:
                version = await versions.member_version(member, cluster)
            if version != (cluster.get("status") or {}).get(versions.MEMBER, ""):
                await self._client.patch(CLUSTERS, name, {"status": {versions.MEMBER: version}}, subresource="status")
        except (TimeoutError, ApiError) as error:
            log.info("cannot read the version of cluster %s: %s", name, str(error) or "no response")

    def _member(self, cluster: Object) -> Member:
        """Raises MemberError."""
        return self._clients.member(cluster, self._secret(cluster))

    def _secret(self, cluster: Object) -> Object | None:
        return self.secrets.get(Key(SYSTEM_NAMESPACE, secret_name(cluster)))

    async def _probe(self, name: str, cluster: Object) -> None:
        requested, secret = self._clock(), self._secret(cluster)
        try:
            miss = await self._prober.probe(
                self._member(cluster).client,
                lambda: self._record_answer(name, self._clock()),
                is_administrator=secret is not None and renewal_time(secret) is not None,
            )
        except MemberError as error:
            miss = Miss(str(error), CREDENTIALS_MISSING)
        if miss is not None:
            self._record_missed_probe(name, miss, health.PROBES_UNTIL_UNREACHABLE)
        else:
            self._record_answer(name, requested)

    def _record_answer(self, name: str, time: float) -> None:
        self._set_health(name, health.after_answer(self._health.get(name, Health()), time), "")

    def _record_missed_probe(self, name: str, miss: Miss, least: int = health.MISSES) -> None:
        """Record a missed probe, taking other agents' probe results into account."""
        before, now = self._health.get(name, Health()), self._clock()
        cluster = self.clusters.get(Key("", name)) or {"metadata": {}}
        if miss.reason in health.ANSWERED:
            is_lost = is_confirmed_lost(cluster)
            self._set_health(name, health.after_lockout(before, now, miss, is_confirmed_lost=is_lost), miss.message)
            return
        others = peer_votes(name, self.clusters.list(), self._health)
        message = f"{miss.message}; {others}" if str(others) else miss.message
        is_recent = before.answered is not None and now - before.answered < health.RESTART_SECONDS
        is_restart = miss.reason == health.AGENT_RESTARTING or (is_recent and restarts_only_services(cluster))
        vouched = others.vouched or is_restart
        after = health.after_miss(before, now, message, reason=miss.reason, vouched=vouched, least=least)
        self._set_health(name, after, message)

    def _check_heartbeat(self, name: str, *, arriving: bool) -> None:
        before, now = self._health.get(name, Health()), self._clock()
        lease = self._heartbeat(name)
        received = self._heartbeats.observe(name, lease, now, utc_now())
        excused = self._excuses.observe(name, lease, now, utc_now())
        if lease is not None and excused is not None and (excuse := excuse_in(lease)):
            is_restart = excuse.reason == health.AGENT_RESTARTING
            if not is_late(excused, now) or (is_restart and now - excused < health.RESTART_SECONDS):
                self._record_missed_probe(name, excuse)
                return
        if received is not None and not is_late(received, now):
            self._record_answer(name, received)
            return
        why = "its agent has never sent a heartbeat" if lease is None else "its agent stopped sending heartbeats"
        if arriving or (lease is None and before.phase == health.PENDING):
            return  # registered, but the agent has not connected yet
        self._record_missed_probe(name, Miss(why))

    def _set_health(self, name: str, after: Health, why: str) -> None:
        before = self._health.get(name, Health())
        if after.phase != before.phase:
            log.info("cluster %s is %s%s", name, after.phase, f": {why}" if why else "")
        if not after.misses:
            self._earlier_outages.pop(name, None)
        self._health[name] = after

    async def _collect_facts(self, name: str, cluster: Object) -> None:
        """Collect the member's facts, and keep the access to it current. A failure of one does not stop the other."""
        try:
            member = self._member(cluster).client
            async with asyncio.timeout(FACTS_SECONDS):
                collected = await facts.collect(member, cluster)
        except TimeoutError:
            log.warning("cannot collect facts from cluster %s: no response within %g s", name, FACTS_SECONDS)
        except (ApiError, MemberError) as error:
            log.warning("cannot collect facts from cluster %s: %s", name, error)
        else:
            first = name not in self._facts
            self._facts[name] = collected
            if first and name in self._health:
                await self._update_status(name)
        await self._keep_access(name)
        with contextlib.suppress(MemberError):  # logged above
            known = {**cluster, "status": {**(cluster.get("status") or {}), **self._facts.get(name, {})}}
            self._problems[name] = await collect_problems(self._member(cluster).client, known)

    async def _keep_access(self, name: str) -> None:
        if (cluster := self.clusters.get(Key("", name))) is None or (secret := self._secret(cluster)) is None:
            return
        try:
            async with asyncio.timeout(FACTS_SECONDS):
                await keep_access(self._client, cluster, secret, self._member(cluster).client)
        except (TimeoutError, ApiError, MemberError) as error:
            log.warning("cannot update the access to cluster %s: %s", name, str(error) or "no response")

    async def _accept_bundle(self, cluster: Object, bundle: bytes) -> None:
        """Give a pull-mode member's Cluster the CAs that its agent reports, with which other agents probe it."""
        metadata = cluster["metadata"]
        change = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "spec": with_bundle(bundle)}
        try:
            await self._client.patch(CLUSTERS, metadata["name"], change)
        except ApiError as error:  # retried in the next round
            log.info("the CAs of cluster %s are not up to date: %s", metadata["name"], error)

    def _agent_conditions(self, status: Object) -> list[Object]:
        """Return the conditions that an agent may report. Health is determined by the federation only."""
        conditions = status.get("agentConditions") or ()
        return [{**condition, "status": "True"} for condition in conditions if condition["type"] == DELETIONS_WAIT]

    async def _update_status(self, name: str) -> None:
        cluster = self.clusters.get(Key("", name))  # reread it, since the probes took seconds
        if cluster is not None and not await self._try_update_status(name, cluster):
            with contextlib.suppress(ApiError):  # retried in the next round
                await self._try_update_status(name, await self._client.get(CLUSTERS, name))

    async def _try_update_status(self, name: str, cluster: Object) -> bool:
        """Write the status. Return False if the Cluster changed since it was read."""
        before = cluster.get("status") or {}
        current = self._health.get(name, Health())
        if before.get("phase") == health.LEAVING or (current.phase == health.PENDING and before.get("phase")):
            return True  # the stored status is still better than anything known since startup
        now = format_time(utc_now())
        backdating = min(self._clock() - self._earlier_outages.get(name, self._clock()), MAX_BACKDATING)
        wanted = status_of(
            before,
            current,
            self._facts.get(name, {}) | self._problems.get(name, {}),
            now,
            offline_since=format_time(utc_now() - dt.timedelta(seconds=backdating)),
            outage_start=confirmed_start(cluster),
            isolated=name in self._isolation.doubtful,
            missing_evidence=self._evidence.missing,
            more=self._agent_conditions(before) if is_pull(cluster) else self.more_conditions(name),
        )
        if agent := versions.agent_version(cluster, self._heartbeat(name)):
            wanted[versions.AGENT] = agent
        has_receiver = reaches_a_person(self.secrets.get(Key(SYSTEM_NAMESPACE, RECEIVERS)))
        if has_receiver or HAS_RECEIVER in before:
            wanted[HAS_RECEIVER] = has_receiver
        if wanted == before or {**before, "lastProbeTime": None} == {**wanted, "lastProbeTime": None}:
            return True
        try:
            # Write conditionally, because agents write facts and `federate leave` writes the phase.
            metadata = {"resourceVersion": cluster["metadata"]["resourceVersion"]}
            change = {"metadata": metadata, "status": {**wanted, "lastProbeTime": now}}
            await self._client.patch(CLUSTERS, name, change, subresource="status", patch_type="merge")
        except Conflict:
            return False
        except NotFound:
            pass  # the cluster just left
        except ApiError as error:
            log.warning("the status of cluster %s is not up to date: %s", name, error)
        return True
