"""The controller of replicated volumes: it reads the cluster, decides for each group, and runs the groups' jobs."""

import asyncio
import datetime as dt
import logging
import secrets
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from cluster.api import resources
from cluster.api.quota import is_terminal
from cluster.api.storage.claims import capacity_bytes, is_bound_to
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import host_of_volume, is_local
from cluster.api.storage.replicas import DISCARD_WRITES, MISSING_WRITES, Record, is_evicted, is_replicated, survival_of
from cluster.client.controller import Controller, Requeue
from cluster.clock import monotonic, utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.replicas import objects
from cluster.controller_manager.replicas.fit import Fit
from cluster.controller_manager.replicas.images import Images
from cluster.controller_manager.replicas.lookout import Lookout
from cluster.controller_manager.replicas.stateless_pods import StatelessPods
from cluster.controller_manager.replicas.users import Users
from cluster.controller_manager.volumes.local_volumes import has_kubelet, hostname_of
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.controller_manager.volumes.replica_records import readable_records, records_informer
from cluster.data.copies.passes import Passes
from cluster.data.errors import BackupError
from cluster.data.kinds import SESSION, STANDBY, is_drill_namespace
from cluster.data.leases.timers import SHORT_MARK
from cluster.data.replicas import directories, takeover
from cluster.data.replicas.condition import COPY, FOLLOW, IMAGES, TIDY
from cluster.data.replicas.copying import Copying
from cluster.data.replicas.decision import Action, Decision, decide, describe_move
from cluster.data.replicas.facts import Facts, Progress
from cluster.data.replicas.groups import Group, Member, groups_of
from cluster.data.replicas.jobs import Job, JobKey, Jobs
from cluster.data.replicas.loss_notes import is_stated
from cluster.data.replicas.records import RecordWriter
from cluster.data.replicas.survival import needs_replica
from cluster.data.replicas.work import Work
from cluster.machinery.objects import Key, Object, annotations_of, is_ready, labels_of, name_of
from cluster.machinery.pod_claims import claim_keys
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

_ROUND_SECONDS, _JOIN_SECONDS, _WRITE_SECONDS = 1.0, 0.02, 10.0
_ALL = Key("", "all")
_REPLICATED, _BY_CLAIM = "replicated", "replicas-by-claim"
_REPORT, _SURVEY = "report", "survey"
_MOST_DELETIONS = 3
"""The scheduler may place a successor or two before it sees the volume's new node. A later one is tied to its node."""
_RETRY_SECONDS = 60.0
"""How soon a node that has refused a replica is tried again if no other one can take it."""


class ReplicaController:
    def __init__(self, context: Context) -> None:
        self._client, self._events, of = context.client, context.events(LOCAL_PROVISIONER), context.informers.of
        self._nodes, self._pods, self._namespaces = of(resources.NODES), of(resources.PODS), of(resources.NAMESPACES)
        self._claims, self._volumes = of(CLAIMS), of(VOLUMES)
        self._volumes.add_index(_REPLICATED, lambda each: ["true"] if is_replicated(each) and is_local(each) else [])
        self._pods.add_index(_BY_CLAIM, lambda pod: list(map(str, claim_keys(pod, ephemeral=False))))
        self._controller = Controller("volume-replicas", self._reconcile, workers=1)
        self._writer, self._passes = RecordWriter(context.client, self._take_records), Passes()
        self._lookout, self._jobs = Lookout(context, self._wake), Jobs(self._wake)
        self._users, self._stateless = Users(context, self._lookout), StatelessPods(context, self._lookout, self._wake)
        self._fit, self._images = Fit(context, self._users), Images(context, self._users)
        self._heartbeats, self._cluster = context.informers.heartbeats, context.settings.cluster_name
        self._stored: Object = {}
        """The newest known version of the ConfigMap."""
        self._records: dict[str, Record] = {}
        self._progress: dict[str, Progress] = {}
        self._tasks: asyncio.TaskGroup
        take = self._take_records
        records_informer(context).add_handler(take, lambda _, new: take(new), lambda old: take({**old, "data": {}}))
        for informer, changed in ((self._volumes, self._volume_changed), (self._pods, self._pod_changed)):
            informer.add_handler(changed, partial(_with_new, changed), changed)
        self._claims.add_handler(None, lambda _, claim: self._claim_changed(claim))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as self._tasks:
            self._tasks.create_task(self._heartbeats.run(), name="probes of nodes")
            await self._controller.run()

    def _wake(self) -> None:
        self._controller.queue.add_after(_ALL, _JOIN_SECONDS)

    def _take_records(self, stored: Object) -> None:
        if _version(stored) >= _version(self._stored) and stored != self._stored:
            before, self._stored, self._records = self._records, stored, readable_records(stored)
            for name in before.keys() & self._records.keys():
                if event := describe_move(before[name], self._records[name]):
                    self._note_move(name, event)
                elif _is_revoked(self._records[name]) and not _is_revoked(before[name]) and name in self._progress:
                    self._progress[name].errors.pop(COPY, None)  # it would pass for a failure of the promotion
            self._wake()

    def _note_move(self, volume: str, event: tuple[str, str, str]) -> None:
        """A job could not record the Event, because the change that it writes also cancels it."""
        if claim := self._claim_of(self._volumes.get(Key("", volume))):
            self._events.record(claim, *event)
        if progress := self._progress.get(volume):
            progress.errors.clear()
            progress.deletions.clear()

    def _volume_changed(self, volume: Object) -> None:
        if is_replicated(volume):
            self._wake()

    def _claim_changed(self, claim: Object) -> None:
        if (name := claim["spec"].get("volumeName") or "") not in self._records:
            self._volume_changed(self._volumes.get(Key("", name)) or {"metadata": {}})

    def _pod_changed(self, pod: Object) -> None:
        claims = map(self._claims.get, claim_keys(pod, ephemeral=False)) if self._records else ()
        if any(claim and claim["spec"].get("volumeName") in self._records for claim in claims):
            self._wake()

    async def _reconcile(self, _: Key) -> Requeue | None:
        records, wanted = self._records, dict[JobKey, Job]()
        groups = list(groups_of({name: self._member(name, record) for name, record in records.items()}))
        self._keep_progress(groups)
        sources = {group.node for group in groups if group.claims}
        sources |= self._stateless.suspects(is_enabled=bool(sources))
        self._lookout.look(self._tasks, sources, {node for group in groups for node in (group.node, *group.others)})
        self._users.follow(groups)
        self._fit.follow(groups)
        self._images.keep_only(groups)
        load = Counter(node for record in records.values() for node in (record.node, *record.others))
        changes: list[Mapping[str, Record | None]] = [{name: record} for name, record in self._new_records()]
        undecided = set[str]()
        for group in groups:
            decision = decide(group, facts := self._facts(group, load))
            if decision.action is Action.COPY and not decision.target:
                self._retry_refusals_soon(group)
            if decision.records != group.records:
                changes.append(decision.records)
                undecided.update(group.names)
                load.update({decision.target} - {"", *group.others})
            elif group.members[0].volume is None and not group.others:
                changes.append(dict.fromkeys(group.names))
            else:
                wanted |= {(kind, group.names): job for kind, job in self._jobs_for(group, facts, decision)}
        self._jobs.update(self._tasks, wanted, undecided)
        self._stateless.follow(self._tasks, groups, partial(self._facts, load=load))
        if changes:
            await self._store(records, changes)
        return Requeue(_ROUND_SECONDS) if groups or changes or self._stateless.is_busy else None

    async def _store(self, before: Mapping[str, Record], changes: list[Mapping[str, Record | None]]) -> None:
        """Store each group's change in one write, unless that group's records have changed since the decision."""

        def valid(stored: dict[str, Record]) -> dict[str, Record | None]:
            current = (each for each in changes if all(stored.get(name) == before.get(name) for name in each))
            return {name: record for each in current for name, record in each.items()}

        try:
            async with asyncio.timeout(_WRITE_SECONDS):
                await self._writer.change([name for each in changes for name in each], valid)
        except (ApiError, BackupError, TimeoutError) as error:
            log.warning("cannot store the records of replicated volumes, retrying: %s", str(error) or "timed out")

    def _claim_of(self, volume: Object | None) -> Object | None:
        holder = (volume["spec"].get("claimRef") if volume else None) or {}
        claim = self._claims.get(Key(holder.get("namespace") or "", holder.get("name") or ""))
        return claim if volume and claim and is_bound_to(volume, claim) and claim["spec"].get("volumeName") else None

    def _member(self, name: str, record: Record) -> Member:
        volume = self._volumes.get(Key("", name))
        if (claim := self._claim_of(volume)) is None:
            return Member(name, record, volume, None)
        if STANDBY in labels_of(claim):  # a canceled failover has given the volume back, and it holds only copies again
            return Member(name, record, None, None)
        pods = self._pods.by_index(_BY_CLAIM, str(Key(claim["metadata"]["namespace"], name_of(claim))))
        users = sorted((pod for pod in pods if not is_terminal(pod) and SESSION not in labels_of(pod)), key=name_of)
        return Member(name, record, volume, claim, users, list(filter(self._is_held_by_kubelet, pods)))

    def _is_held_by_kubelet(self, pod: Object) -> bool:
        if not (is_terminal(pod) and pod["metadata"].get("deletionGracePeriodSeconds")):
            return False
        return is_evicted(pod, self._nodes.get(Key("", pod["spec"].get("nodeName") or "")))

    def _new_records(self) -> Iterator[tuple[str, Record]]:
        for volume in self._volumes.by_index(_REPLICATED, "true"):
            if name_of(volume) in (self._stored.get("data") or {}) or (claim := self._claim_of(volume)) is None:
                continue
            namespace = self._namespaces.get(Key("", claim["metadata"]["namespace"]))
            if namespace is not None and not is_drill_namespace(namespace) and needs_replica(claim):
                nodes = [node for node in self._nodes.list() if hostname_of(node) == host_of_volume(volume)]
                yield from ((name_of(volume), Record(node=name_of(node))) for node in nodes[:1] if has_kubelet(node))

    def _keep_progress(self, groups: list[Group]) -> None:
        """Begin with the time that the last leader has written, and forget what has ended."""
        known, now, self._progress = self._progress, monotonic(), {}
        for member in (member for group in groups for member in group.members):
            if (progress := known.get(member.name)) is None:
                survival = survival_of(member.claim or {})
                progress = Progress(survival.complete_until if survival else None)
            progress.refusals = {node: entry for node, entry in progress.refusals.items() if now < entry[0]}
            if member.claim is not None and (note := annotations_of(member.claim).get(MISSING_WRITES)):
                progress.stated.update(term.name for term in member.record.terms if is_stated(term, note))
            uids = (pod["metadata"]["uid"] for pod in member.evicted)
            progress.evicted = {uid: progress.evicted.get(uid) or utc_now() for uid in uids}
            self._progress[member.name] = progress
        self._passes.keep_only({group.key for group in groups})

    def _retry_refusals_soon(self, group: Group) -> None:
        latest = monotonic() + _RETRY_SECONDS
        for progress in (self._progress[name] for name in group.names):
            progress.refusals = {node: (min(until, latest), why) for node, (until, why) in progress.refusals.items()}

    def _facts(self, group: Group, load: Mapping[str, int]) -> Facts:
        own = [self._progress[name] for name in group.names]
        times = [each.complete_until for each in own if each.complete_until is not None]
        return Facts(
            now=utc_now(),
            cluster=self._cluster,
            node=self._lookout.node,
            nodes=self._lookout.nodes,
            obstacle=lambda node: self._fit.obstacle(group, node) or self._images.obstacle(group, node),
            suits_all=partial(self._fit.suits_all, group),
            may_store=partial(self._fit.may_store, group),
            peers=partial(self._users.peers, group),
            load=load,
            are_most_nodes_silent=self._lookout.are_most_nodes_silent,
            complete_until=min(times) if group.replica and len(times) == len(own) else None,
            errors={kind: text for each in own for kind, text in each.errors.items()},
            refusals={node: why for each in own for node, (_, why) in each.refusals.items()},
            stated={term for each in own for term in each.stated},
            holdings=own[0].holdings,
            evicted={uid: time for each in own for uid, time in each.evicted.items()},
            pinned={node for each in own for node, count in each.deletions.items() if count >= _MOST_DELETIONS},
            new_term=f"replica-{SHORT_MARK}{secrets.token_hex(6)}",
        )

    def _fitting_nodes(self, group: Group) -> list[str]:
        usable = (node.name for node in self._lookout.nodes() if node.is_usable and node.name != group.node)
        return [node for node in usable if not self._fit.obstacle(group, node)]

    def _jobs_for(self, group: Group, facts: Facts, decision: Decision) -> Iterator[tuple[str, Job]]:
        work = Work(
            client=self._client,
            records=self._writer,
            passes=self._passes,
            events=self._events,
            group=group,
            progress={name: self._progress[name] for name in group.names},
            ready_nodes=lambda: [name_of(node) for node in self._nodes.list() if is_ready(node) and has_kubelet(node)],
        )
        jobs = {COPY: _main_job(work, facts, decision), **dict.fromkeys((TIDY, FOLLOW, IMAGES, _REPORT, _SURVEY))}
        if decision.to_settle:
            nodes = decision.to_settle, decision.to_clear
            basis = group.node, nodes, _discarded(group)
            jobs[TIDY] = Job(basis, work, partial(directories.tidy, work, *nodes), retry_seconds=5.0)
        for progress in work.progress.values():
            progress.holdings = {node: each for node, each in progress.holdings.items() if node in decision.to_survey}
        if decision.to_survey:
            jobs[_SURVEY] = Job(decision.to_survey, work, partial(directories.survey, work, decision.to_survey))
        if any(corrections := objects.corrections_for(group, facts, decision)):
            jobs[FOLLOW] = Job(group.node, work, partial(objects.correct, work, corrections))
        if facts.node(group.replica).is_usable and (pulls := self._images.missing(group, group.replica)):
            pull = partial(self._images.pull, work, partial(self._fitting_nodes, group))
            jobs[IMAGES] = Job((group.replica, pulls), work, pull, retry_seconds=60.0)
        if conditions := _conditions(group, decision, facts.complete_until, facts.now):
            jobs[_REPORT] = Job(None, work, partial(objects.write_conditions, work, conditions))
        for kind, job in jobs.items():
            if job is not None:
                yield kind, job
            elif kind != COPY:
                for progress in work.progress.values():
                    progress.errors.pop(kind, None)


def _main_job(work: Work, facts: Facts, decision: Decision) -> Job | None:
    """A node that has restarted gets a new job, because a request to it may hang."""
    group, target = work.group, decision.target
    nodes = tuple((name, facts.node(name).boot_id) for name in (group.node, target))
    sizes = tuple(capacity_bytes(member.volume) for member in group.members if member.volume)
    match decision.action:
        case Action.COPY:
            basis = decision.action, nodes, sizes, group.key, _discarded(group)
            return Job(basis, work, lambda: Copying(work, target).run())
        case Action.SWITCH:
            return Job((decision.action, nodes), work, lambda: Copying(work, target).switch())
        case Action.PROMOTE if decision.proof is not None:
            host = facts.node(group.node)
            promote = partial(takeover.promote, is_answering=host.has_answered and not host.disk_failure)
            run = partial(promote, work, target, facts.new_term, decision.proof)
            return Job((decision.action, nodes, decision.proof), work, run)
        case Action.ACTIVATE:
            return Job((decision.action, nodes[0]), work, partial(takeover.activate_own_copy, work))
        case _:
            return None


def _is_revoked(record: Record) -> bool:
    return record.term is not None and record.term.is_revoked


def _discarded(group: Group) -> tuple[str | None, ...]:
    return tuple(annotations_of(claim).get(DISCARD_WRITES) for claim in group.claims.values())


def _conditions(group: Group, decision: Decision, time: dt.datetime | None, now: dt.datetime) -> dict[str, Object]:
    if decision.condition is None:
        return {}
    entries = {
        name: objects.next_condition(claim, *decision.condition, time, now) for name, claim in group.claims.items()
    }
    return {name: entry for name, entry in entries.items() if entry is not None}


def _with_new(handler: Callable[[Object], None], _old: Object, new: Object) -> None:
    handler(new)


def _version(stored: Object) -> int:
    return int((stored.get("metadata") or {}).get("resourceVersion") or 0)
