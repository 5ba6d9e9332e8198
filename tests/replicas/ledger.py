"""Lets the application write, and checks the rules: each second, and at the end of a history."""

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Collection
from typing import NamedTuple

from cluster.api.resources import CONFIG_MAPS, NODES, PODS
from cluster.api.storage import replicas
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import Reason, Record, survival_of
from cluster.clock import monotonic, unix_time
from cluster.controller_manager.workloads.stand_ins import STANDS_IN_FOR
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.contents import is_retained
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Key, annotations_of, controller_of, is_being_deleted, name_of
from cluster.machinery.timestamps import parse_time
from tests.fakes.member.store import Change
from tests.federations.simulated.data_machines import Process
from tests.federations.simulated.data_sites import workload_of
from tests.replicas.machines import Host, volumes_of
from tests.replicas.network import API
from tests.replicas.simulation import Simulation
from tests.replicas.worlds import APPLICATION, FRONT_END, NAMESPACE, TWIN, Rule, Shape, twin

TWO_WRITERS = "there are two writers"
WORSE_THAN_TWIN = "the application has stopped, while its twin has stayed up"
NO_CAUSE = "a node is given up without an unannounced silence"
UNSTATED_LOSS = "a write is missing that is not after the stated time"
DESTROYED = "a write is neither in the claim nor in a retained one"
FALSE_PROMISE = "the condition was True, and the application has not come back in time"
WRONG_PLACE = "the condition is True, although the Pods could not run on the replica's node"
FRONT_END_STAYS = "the front end has not left its dead node in time"
FRONT_END_DELETED = "the front end is deleted earlier than Kubernetes would do that"
NOT_RECOVERED = "the application has not recovered after all faults"
FULL_TRANSFER = "a node that has an earlier copy gets all files again"

_ALONE_SECONDS, _NOTICE_SECONDS = 12, 15
"""A lease outlasts the first without any party. The controller may act on a silence for the second after its end."""
_TWIN_SECONDS = 3
_GOOD = {Reason.REPLICATED, Reason.ON_ONLY_MASTER, Reason.REPLICA_ON_ONLY_MASTER, Reason.WAITS_FOR_PEERS}
_STUCK = {Reason.POD_CANNOT_MOVE}


class Violation(AssertionError):
    def __init__(self, rule: str, details: object) -> None:
        super().__init__(f"{rule}: {details}")
        self.rule = rule


class Write(NamedTuple):
    number: int
    time: float
    node: str


class Ledger:
    def __init__(self, simulation: Simulation) -> None:
        self._simulation, self._hosts, self._numbers = simulation, simulation.hosts, itertools.count()
        self.story: list[str] = []
        self.counts = Counter[str]()
        self.records: dict[str, Record] = {}
        self.writers: dict[str, str] = {}
        """The node on which each volume is in use."""
        self.promises: dict[str, tuple[str, float]] = {}
        """The node that each volume must have left, and by when."""
        self.front_end_promise: tuple[str, float] | None = None
        self.emptied_nodes: set[str] = set()
        """Those whose Pods a person has had deleted."""
        self._on_own_copy: set[str] = set()
        self.pinned = ""
        """The node that the application's template names."""
        self._wrong_since: dict[str, float] = {}
        self.excused: dict[str, float] = defaultdict(lambda: -math.inf)
        """Until when each node may stop the application, or lose it."""
        self.lost_disks: dict[str, float] = {}
        self.deleted_nodes: set[str] = set()
        self.deleted_pods: set[str] = set()
        """The UIDs of those that a person has deleted without their twins."""
        self.old_replica_sets: set[str] = set()
        """The UIDs of those that a rollout replaces. It also deletes the Pods that they create meanwhile."""
        self._writes: dict[str, list[Write]] = defaultdict(list)
        self._stated: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
        """By volume and node: the time after which writes may be missing, and when that was stated."""
        self._running: list[tuple[Host, Process, list[Process]]] = []
        """The application's processes in the last second, each with the twin beside it."""
        self._stops: list[tuple[float, Host, Process]] = []
        """When the application stopped on a node, and the twin that ran there."""
        self._alone, self._last = Counter[str](), dict[str, object]()
        self._told: set[tuple[str, str, str]] = set()
        """Each term of which a witness has heard, with that node and its boot ID."""
        self._copied: set[tuple[str, str]] = set()
        """The nodes that need only a difference, each with a volume."""
        self._requests: dict[str, str] = {}
        """The node that a person has given up, by claim."""
        self._violation: Violation | None = None
        simulation.store.listeners.append(self._changed)

    def note(self, text: str) -> None:
        self.story.append(f"{monotonic():7.2f} {text}")

    def _note_change(self, subject: str, state: object) -> None:
        if self._last.get(subject) != state:
            self._last[subject] = state
            self.note(f"  {subject}: {state}")

    def excuse(self, node: str, seconds: float = _NOTICE_SECONDS) -> None:
        self.excused[node] = max(self.excused[node], monotonic() + seconds)

    def promise(self, volumes: list[str], node: str, time: float) -> None:
        self.counts["promises"] += len(volumes)
        self.promises |= dict.fromkeys(volumes, (node, time))

    def pin(self) -> None:
        self.pinned = next(iter(self.records.values())).node
        self._simulation.change_templates(nodeName=self.pinned)
        self.restart_pods()

    def restart_pods(self) -> None:
        """Note that a person causes the application's Pods to be deleted."""
        pods = (pod for pod in self._simulation.member.objects(PODS) if workload_of(pod) == APPLICATION)
        self.deleted_pods.update(pod["metadata"]["uid"] for pod in pods)

    def front_ends(self) -> set[str]:
        """Return the nodes on which one runs."""
        pairs = ((name, each) for name, host in self._hosts.items() for each in host.processes.values())
        return {name for name, process in pairs if workload_of(process.pod) == FRONT_END}

    def _may_move(self, volume: str, node: str) -> bool:
        """Return whether the volume's Pods could run on the node after their own one has died, by the world's rules."""
        world, own = self._simulation.world, self.records[volume]
        if world.shape == Shape.TWO_LARGE and world.cpus_of(node) < 18:
            others = (each for name, each in self.records.items() if name != volume and name in self._promising(_GOOD))
            return not any(
                each.node == node or (each.node, each.replica) == (own.node, node) for each in others
            ) and not any(name != volume and place == node for name, place in self.writers.items())
        has_rivals = world.rule in (Rule.HOST_PORT, Rule.ANTI_AFFINITY)
        is_freed = has_rivals and self._simulation.store.get(PODS, Key(NAMESPACE, f"rival-{node}")) is None
        return node != own.node and (node in world.homes or is_freed) and self.pinned in ("", node)

    def _promising(self, reasons: Collection[str] = (Reason.REPLICATED,)) -> set[str]:
        """Return the volumes whose claims have a condition with one of the reasons."""
        conditions = ((claim["spec"].get("volumeName"), survival_of(claim)) for claim in self._simulation.claims())
        return {volume for volume, each in conditions if each and each.reason in reasons}

    def _check_predictions(self) -> None:
        now, known = monotonic(), self._wrong_since if self._simulation.has_leader else {}
        records = ((volume, self.records[volume]) for volume in self._promising() & self.records.keys())
        wrong = (volume for volume, record in records if not self._may_move(volume, record.replica))
        self._wrong_since = {volume: known.get(volume, now) for volume in wrong}
        if late := [volume for volume, since in self._wrong_since.items() if now > since + _NOTICE_SECONDS]:
            raise Violation(WRONG_PLACE, late)
        if self.front_end_promise and self.front_ends() - {self.front_end_promise[0]}:
            self.counts["front ends"], self.front_end_promise = self.counts["front ends"] + 1, None
        if self.front_end_promise and now > self.front_end_promise[1]:
            raise Violation(FRONT_END_STAYS, self.front_end_promise[0])

    def _check_deletion(self, change: Change) -> None:
        """No fault of a history lasts for the six minutes after which Kubernetes evicts a Pod."""
        pod = change.stored.decode(PODS)
        is_original = workload_of(pod) == FRONT_END and STANDS_IN_FOR not in annotations_of(pod)
        is_deleted = (change.type == "DELETED" or is_being_deleted(pod)) and not self._simulation.network.restores
        if is_original and is_deleted and pod["spec"].get("nodeName") not in self.emptied_nodes | self.deleted_nodes:
            self._violation = Violation(FRONT_END_DELETED, name_of(pod))

    def _changed(self, change: Change) -> None:
        if change.place[1] == PODS.plural and change.stored.key.name.startswith(FRONT_END):
            self._check_deletion(change)
        if change.place[1] == CLAIMS.plural:
            claim = change.stored.decode(CLAIMS)
            self._requests[name_of(claim)] = node = annotations_of(claim).get(replicas.GIVE_UP_NODE, "")
            self.excuse(node)
            if "taken the place of the lost files" in annotations_of(claim).get(replicas.MISSING_WRITES, ""):
                self._on_own_copy.add(name_of(claim))
                self.counts["own copies"] = len(self._on_own_copy)
            if survival := survival_of(claim):
                self._note_change(name_of(claim), f"{survival.reason}: {survival.message.partition(' At the')[0]}")
        if change.stored.key.name != replicas.NAME:
            return
        before, self.records = self.records, replicas.records_in(change.stored.decode(CONFIG_MAPS))
        for volume, record in self.records.items():
            terms = [
                f"{t.node}/{t.witness}{' enforced' * t.is_enforced}{' revoked' * t.is_revoked}" for t in record.terms
            ]
            self._note_change(volume[:8], f"on {record.node}, replica {record.replica}, {record.others}, {terms}")
            old = before.get(volume, record)
            for term in set(record.terms) - set(old.terms):
                if term.complete_until:
                    self.counts["promotions"] += 1
                    self._stated[volume, term.node].append((parse_time(term.complete_until).timestamp(), unix_time()))
                elif term.is_revoked and monotonic() > self.excused[term.node]:
                    self._violation = Violation(NO_CAUSE, term.node)
            self.counts["switches"] += old.node != record.node and record.replica == old.node

    def tick(self) -> None:
        """Raises Violation."""
        if self._violation is not None:
            raise self._violation
        for host in self._hosts.values():
            self._watch_contact(host, set(self._requests.values()))
        running = [
            (host, process)
            for host in self._hosts.values()
            for process in host.processes.values()
            if workload_of(process.pod) == APPLICATION and not process.is_frozen
        ]
        self._write(running)
        self._compare_with_twins(running)
        self._check_transfers()
        self._check_predictions()
        self._note_change("front end", sorted(self.front_ends()))
        self._note_change("runs", sorted(f"{name_of(process.pod)} on {host.name}" for host, process in running))
        self.promises = {
            name: each for name, each in self.promises.items() if self.writers.get(name, each[0]) == each[0]
        }
        if late := [volume for volume, (_, time) in self.promises.items() if monotonic() > time]:
            raise Violation(FALSE_PROMISE, late)

    def _write(self, running: list[tuple[Host, Process]]) -> None:
        self.writers = {}
        for host, process in running:
            for volume in volumes_of(process):
                if self.writers.setdefault(volume, host.name) != host.name:
                    raise Violation(TWO_WRITERS, (host.name, self.writers[volume]))
                directory = host.disk.directories.get(volume)
                is_idle = self._simulation.world.shape == Shape.IDLE and process.seconds >= 2
                if directory is not None and not (is_idle or host.disk.is_read_only):
                    self._writes[volume].append(write := Write(next(self._numbers), unix_time(), host.name))
                    directory.write(write.number)

    def _watch_contact(self, host: Host, requested: set[str]) -> None:
        """A node that neither the API nor a witness can confirm stops the application by design."""
        network, name = self._simulation.network, host.name
        self._told |= {(term, name, host.boot_id) for term in (host.fences.silences() if host.fences else ())}

        def reaches(place: str) -> bool:
            return network.is_open(name, place) and network.delays[name, place] < 3

        def has_witness(term: replicas.Term) -> bool:
            return reaches(term.witness) and (term.name, term.witness, self._hosts[term.witness].boot_id) in self._told

        if not host.has_power:
            self._alone[name] = 0
            if name in requested or self._simulation.store.get(NODES, Key("", name)) is None:
                self.excuse(name)
            return
        has_api = reaches(API) and self._simulation.store.get(NODES, Key("", name)) is not None
        is_alone = not has_api and not all(has_witness(lease.fence.replica) for lease in host.leases)
        self._alone[name] = self._alone[name] + 1 if is_alone else 0
        is_unused = any(each.node == name and volume not in self.writers for volume, each in self.records.items())
        if (
            name in requested
            or self._alone[name] >= _ALONE_SECONDS
            or (is_unused and not (host.has_kubelet and reaches(API)))
        ):
            self.excuse(name)

    def _compare_with_twins(self, running: list[tuple[Host, Process]]) -> None:
        for host, process, twins in self._running:
            is_excused = monotonic() <= self.excused[host.name] or process.pod["metadata"]["uid"] in self.deleted_pods
            is_excused |= (controller_of(process.pod) or {}).get("uid") in self.old_replica_sets
            if not (is_excused or process.is_job) and not any(process is each for _, each in running):
                self._stops += [(monotonic(), host, each) for each in twins]
        self._running = [
            (host, process, [each for each in host.processes.values() if workload_of(each.pod).startswith(TWIN)])
            for host, process in running
        ]
        self._stops = [stop for stop in self._stops if any(stop[2] is each for each in stop[1].processes.values())]
        if late := [host.name for time, host, _ in self._stops if monotonic() >= time + _TWIN_SECONDS]:
            raise Violation(WORSE_THAN_TWIN, late)
        for host, _ in running if self._simulation.has_api else ():
            self._simulation.create(*twin(host.name))

    def _check_transfers(self) -> None:
        network = self._simulation.network
        transfers, network.full_transfers = network.full_transfers, []
        for node, volume in transfers:
            self.counts["full transfers"] += 1
            if (node, volume) in self._copied and not network.restores:
                raise Violation(FULL_TRANSFER, node)
        for volume, record in self.records.items():
            if record.replica:  # a promoted node thus keeps the former one until it has a new replica
                pair = {(record.node, volume), (record.replica, volume)}
                self._copied = {each for each in self._copied if each[1] != volume or each in pair}
                self._copied |= {each for each in pair if self._hosts[each[0]].disk.has_copies(volume)}
        self._copied = {(node, volume) for node, volume in self._copied if volume in self._hosts[node].disk.directories}

    def forget_copies(self) -> None:
        self._copied.clear()

    def unfinished(self) -> str:
        """Return what differs from a cluster that has had no fault."""
        simulation, claims = self._simulation, self._simulation.claims()
        for claim in claims:
            volume, survival = claim["spec"].get("volumeName"), survival_of(claim)
            if volume not in self.writers or (record := self.records.get(volume)) is None:
                return f"claim {name_of(claim)} is not in use"
            has_place = any(self._may_move(volume, node) for node in self._hosts if node != record.node)
            if survival and not has_place and survival.reason == Reason.NO_OTHER_NODE:
                continue
            if survival is None or survival.reason not in (_GOOD if has_place else _STUCK) or not record.replica:
                return f"claim {name_of(claim)} has the condition {survival}"
            has_old_term = any(term.is_revoked or term.node != record.node for term in record.terms)
            if record.others != (record.replica,) or has_old_term or record.outcomes:
                return f"claim {name_of(claim)} has leftovers in {record}"
            roles = {record.node: Role.ACTIVE, record.replica: Role.REPLICA}
            for name, host in self._hosts.items():
                directory = host.disk.directories.get(volume)
                if name not in roles and (name in self.deleted_nodes or simulation.network.restores):
                    continue  # its kubelet reports a directory of which the API has no record
                if (directory and directory.role) != roles.get(name) or (directory and len(directory.copies) != 1):
                    return f"node {name} has {directory and (directory.role, list(directory.copies))}"
        if gone := self.records.keys() - {stored.key.name for stored in simulation.store.objects(VOLUMES)}:
            return f"the deleted volumes {gone} have records"
        front_ends = [name_of(pod) for pod in simulation.member.objects(PODS) if workload_of(pod) == FRONT_END]
        if len(front_ends) != simulation.world.has_front_end:
            return f"the front end has the Pods {front_ends}"
        return "" if claims else "there is no claim"

    def check_writes(self) -> None:
        """Call it after the recovery. Raises Violation."""
        simulation = self._simulation
        retained = [claim for claim in simulation.member.objects(CLAIMS) if is_retained(claim)]
        self.counts["retained claims"] = len(retained)
        kept = {number for claim in retained if claim["spec"].get("volumeName") for number in simulation.files(claim)}
        for name in self._hosts if simulation.network.restores else self.deleted_nodes:
            kept.update(*(directory.files for directory in self._hosts[name].disk.directories.values()))
        for claim in simulation.claims():
            volume, present = claim["spec"]["volumeName"], set(simulation.files(claim))
            for write in (write for write in self._writes[volume] if write.number not in present):
                self.counts["missing writes"] += 1
                was_destroyed = any(write.time <= time for time in self.lost_disks.values())
                is_stated = any(after < write.time <= until for after, until in self._stated[volume, write.node])
                if not (is_stated or simulation.network.restores):
                    raise Violation(UNSTATED_LOSS, write)
                if write.number not in kept and not was_destroyed:
                    raise Violation(DESTROYED, write)
