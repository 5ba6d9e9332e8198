"""The whole state of a small world, and what its controllers do with it, apart from the steps of an operation."""

import copy
import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from cluster.data.standbys.record import StandbyCopy
from cluster.machinery.objects import Key
from federation.api.records.move_request import ROLLBACK
from federation.api.records.operation import Operation, Spec, Status
from federation.api.records.orders import EVERYWHERE
from federation.api.records.state import DataState, Group, Part, ReportedBackup, Standby
from federation.applications.controller.decision import decide
from federation.applications.decisions import gate
from federation.applications.decisions.groups import joined
from federation.applications.decisions.heartbeats import Silence
from federation.applications.decisions.places import Findings
from federation.applications.decisions.situation import Checks, Kept, Known, Readiness, Situation
from federation.applications.inventory.source import Source, has_no_claims
from federation.controller_manager.maintenance import decisions as maintenance
from federation.controller_manager.maintenance.applications import Application
from federation.membership.health import READY, UNREACHABLE
from federation.membership.turns import REMEDY, Phase, Turn
from federation.placement.policies import Failover, Objectives, WarmStandby
from federation.placement.volumes.patterns import application_claims
from tests.federations.small_worlds.clock import text_of, time_of
from tests.federations.small_worlds.guards import Guard
from tests.federations.small_worlds.sites import Site
from tests.federations.small_worlds.worlds import (
    EAST,
    MASTER,
    NODES,
    WEST,
    Kind,
    Published,
    Standby as StandbyKind,
    World,
    key_of,
    reading,
)

TOLERATION, ACCEPTED_LOSS, RECOVERY, DOWNTIME = Failover().toleration_seconds, 60, 120, 600
_HOUR, _REQUEST = 3600, f"{REMEDY}patches"


@dataclass(slots=True)
class Namespace:
    """What the federation has stored and read about one."""

    state: DataState
    guard: Guard
    source: Source | None = None
    backup: ReportedBackup | None = None
    """The last one, as the site with the data reports it."""
    copy: StandbyCopy | None = None
    """It is in the other site."""
    workloads: Sequence[Readiness] = ()
    settled: str = ""
    """The origin for which a person has dealt with the writes that were left in the other site."""


@dataclass(slots=True)
class Federation:
    world: World
    sites: dict[str, Site]
    namespaces: dict[str, Namespace]
    now: float = 0
    has_bucket: bool = True
    operations: list[Operation] = field(default_factory=list)
    """The unfinished ones."""
    last: Operation | None = None
    switched: Operation | None = None
    """The last one that has ended after a switch."""
    findings: dict[tuple[str, str], Findings] = field(default_factory=dict)
    """By the UID of an operation and the namespace."""
    created: int = 0
    has_unmarked_writes: bool = False
    wants_turn: bool = False
    turn: Turn | None = None
    turn_operations: dict[str, Operation] = field(default_factory=dict)

    @classmethod
    def of(cls, world: World) -> "Federation":
        """Return the application in the east, before the federation has looked at it."""
        namespaces = {
            name: Namespace(DataState(EAST, f"{EAST}-1", 1, 1), Guard(name, EAST)) for name in world.namespaces
        }
        return cls(world, {name: Site(world, name) for name in (EAST, WEST)}, namespaces)

    def copy(self) -> "Federation":
        other = Federation(*(getattr(self, name) for name in self.__slots__))
        other.sites = {name: site.copy() for name, site in self.sites.items()}
        other.namespaces = {
            name: Namespace(
                each.state, each.guard.copy(), each.source, each.backup, each.copy, each.workloads, each.settled
            )
            for name, each in self.namespaces.items()
        }
        other.operations, other.turn_operations = list(self.operations), dict(self.turn_operations)
        other.findings = {key: copy.copy(each) for key, each in self.findings.items()}
        return other

    @property
    def healthy(self) -> list[str]:
        return [name for name, site in self.sites.items() if site.silent_since is None]

    @property
    def could_serve(self) -> bool:
        """Whether a site is whole, and has the claims or can get them."""
        states = [own.state for own in self.namespaces.values()]
        home = self.sites[states[0].cluster]
        # An earlier time is only in the bucket, and a site that is whole hands over its last writes in a backup.
        needs_bucket = any(each.goes_back for each in self.operations) or (home.is_whole and not home.can_become_ready)
        if needs_bucket and not self.has_bucket:
            return False
        return any(
            self.has_bucket
            or all(
                (each.cluster == site.name and not each.is_incomplete)
                or each.is_stateless
                or (each.standby and each.standby.time)
                for each in states
            )
            for site in self.sites.values()
            if site.is_whole and site.can_become_ready
        )

    def operations_on(self, namespace: str) -> list[Operation]:
        return [part for operation in self.operations for part in operation.parts() if part.namespace == namespace]

    def create(self, spec: Spec, namespace: str = "") -> Operation:
        self.created += 1
        name = f"operation-{self.created}"
        self.operations.append(Operation(Key(namespace or self.world.namespaces[0], name), name, spec, Status()))
        return self.operations[-1]

    def request(self, kind: str, **fields) -> None:
        """Create the operation on the whole application that `federate` would."""
        own, *others = (Part(name, name, (each.state.origin,)) for name, each in self.namespaces.items())
        self.create(Spec(kind, own.schedule, own.replaces, group=tuple(others), **fields))

    def store(self, operation: Operation) -> None:
        """Keep a new version of an operation."""
        self.operations = [operation if each.uid == operation.uid else each for each in self.operations]
        if operation.uid in self.turn_operations:
            self.turn_operations[operation.uid] = operation
        if operation.status.result:
            self.operations.remove(operation)
            self.findings = {key: each for key, each in self.findings.items() if key[0] != operation.uid}
            self.last, self.switched = operation, operation if operation.status.switch_time else self.switched

    def cancel(self, operation: Operation, how: str = ROLLBACK) -> None:
        self.store(replace(operation, spec=replace(operation.spec, cancel=how)))

    def restart_leader(self) -> None:
        self.findings = {}
        for each in self.namespaces.values():
            each.source, each.guard = None, each.guard.after_restart()

    # The controller of the application.

    def parts(self) -> Sequence[Known]:
        return joined([Known(each.state, self._situation(name, each)) for name, each in self.namespaces.items()])

    def _situation(self, name: str, own: Namespace) -> Situation:
        world, state, healthy = self.world, own.state, self.healthy
        site, templates = self.sites[state.cluster], [program.template for program in world.programs_in(name)]
        spec = {"repository": {"url": "s3:bucket"}, "consistency": "Snapshot"}
        schedule = {"metadata": {"name": name, "creationTimestamp": text_of(-2 * _HOUR)}, "spec": spec}
        claims = application_claims(templates, schedule, (), state.found_claims)
        is_claimless, since = has_no_claims(state, claims), site.silent_since
        is_warm = world.standby != StandbyKind.COLD and not is_claimless
        is_reported = own.backup is not None and own.backup.origin == state.origin
        return Situation(
            key=key_of(name),
            now=time_of(self.now),
            schedule=schedule,
            **dict.fromkeys(("candidates", "healthy", "reachable", "with_nodes"), healthy),
            **dict.fromkeys(("selected", "members", "preferred"), tuple(self.sites)),
            silent=[each for each in self.sites if each not in healthy],
            lost=[site.name] if since is not None and self.now - since >= TOLERATION else [],
            last_contact="" if since is None else text_of(since),
            with_claims=[site.name],
            with_workloads=[each.name for each in self.sites.values() if name in each.assigned],
            claims=claims,
            has_no_claims=is_claimless,
            group=Group(world.namespaces) if world.namespaces[1:] else None,
            declared=world.declared[name],
            workloads=own.workloads,
            status={"origin": state.origin, "lastBackup": own.backup.as_json()} if is_reported else {},
            has_fencing=True,
            toleration_seconds=TOLERATION,
            warm_standby=WarmStandby(5, None) if is_warm else None,
            objectives=Objectives(ACCEPTED_LOSS if is_warm else None, RECOVERY, TOLERATION),
            operations=self.operations_on(name),
            ended=[self.switched] if self.switched and self.switched.namespace == name else [],
            checks=self._checks(name, own),
            evidence=own.guard.evidence(self.now),
        )

    def _checks(self, name: str, own: Namespace) -> Checks:
        state, other = own.state, self.other_than(own.state.cluster)
        checks = Checks(own.source, standbys={other.name: None}, room={WEST: self.world.lack_of_room})
        if own.copy is not None and own.copy.origin == state.origin:
            earlier = {claim: text_of(self.seconds_of(time)) for claim, time in own.copy.earlier.items()}
            time, contents = text_of(self.seconds_of(own.copy.time)), dict.fromkeys(own.copy.claims, "")
            checks.warm = Standby(state.origin, other.name, time, contents=contents, earlier=earlier)
        if state.unmerged and own.settled == state.origin:
            checks.kept = {
                each: Kept(origin=state.origin, claims=(), is_unused=True, is_complete=True) for each in self.sites
            }
        return checks

    def other_than(self, cluster: str) -> Site:
        return self.sites[WEST if cluster == EAST else EAST]

    @staticmethod
    def seconds_of(time) -> float:
        return (time - time_of(0)).total_seconds()

    def control(self) -> None:
        """Decide for the application, and give the sites that respond what follows from that."""
        states, requests = decide(self.parts())
        for (name, own), state in zip(self.namespaces.items(), states, strict=True):
            if (left := self.sites[own.state.cluster]).name != state.cluster and name in left.unsaved:
                self.has_unmarked_writes |= all(entry.cluster != left.name for entry in state.unmerged)
                left.unsaved -= {name}
            own.state = state
            own.guard = own.guard if own.guard.cluster == state.cluster else Guard(name, state.cluster)
        for each in requests:
            self.create(
                Spec(each.type, each.schedule.name, (each.replaces,), group=each.group), each.schedule.namespace
            )
        for name, own in self.namespaces.items():
            home = self.sites[own.state.cluster]
            own.guard.grant(home, self._replacement(name), self.now)
            stops = {
                each
                for part in self.operations_on(name)
                for stop in part.status.order.stopped
                for each in stop.clusters
            }
            for site in (site for site in self.sites.values() if site.responds):
                is_stopped = site is home and (own.state.stopped or not stops.isdisjoint((site.name, EVERYWHERE)))
                site.assigned = site.assigned | {name} if site is home else site.assigned - {name}
                site.stopped = site.stopped | {name} if is_stopped else site.stopped - {name}
                if site is not home:
                    site.leased.pop(name, None)
                elif own.guard.withdrawal is None:
                    site.leased[name] = self.now
        self.note_writes()

    def note_writes(self) -> None:
        for site in self.sites.values():
            site.unsaved |= {name for name in site.assigned if site.runs(name, self.now) and self.world.claims_in(name)}

    def _replacement(self, name: str) -> gate.Replacement:
        return gate.replacement_of(self.namespaces[name].state, self.operations_on(name), Silence())

    # What takes time.

    def wait(self, seconds: float) -> None:
        """Let the nodes renew their leases, and then let the federation look at everything once."""
        self.now += seconds
        for name, own in self.namespaces.items():
            for site in self.sites.values():
                is_confirmed = site.name == own.guard.cluster and own.guard.withdrawal is None
                site.renew(name, self.now, is_confirmed=is_confirmed, has_bucket=self.has_bucket)
        for site in self.sites.values():
            site.be_noticed(self.now)
        for name, own in self.namespaces.items():
            site, replacement = self.sites[own.state.cluster], self._replacement(name)
            own.guard.grant(site, replacement, self.now)
            own.guard.probe(site, own.state, replacement, self.now)
            own.guard.watch_bucket(site, own.state, replacement, self.now, has_bucket=self.has_bucket)
            if site.responds:
                self._read(name, own, site)
            if (
                not own.state.operation
                and (other := self.other_than(site.name)).responds
                and name not in other.assigned
            ):
                own.settled = own.state.origin
            if not own.state.is_busy:
                self.take_copy(name)
                if own.backup is None or own.backup.origin != own.state.origin:
                    self.take_backup(name)
        self.control()
        self._maintain()

    def _read(self, name: str, own: Namespace, site: Site) -> None:
        world, pods, front = self.world, site.reported_pods(name, self.now), self.world.programs[-1]
        has_peer = any(program.nodes for program in world.programs if program.namespace != name)
        declared = dataclasses.replace(world.declared[name], has_serving_peer=has_peer)
        own.source = dataclasses.replace(
            reading(pods, site.noticed_dead, declared, own.state.claims, MASTER * world.has_one_master),
            origin=own.state.origin,
            is_published=world.published != Published.NEVER and front.namespace == name,
        )
        own.workloads = [
            Readiness(
                program.title,
                len(program.nodes),
                sum(is_ready for _, is_ready in placed),
                has_claims=program.kind == Kind.STATEFUL_SET,
                is_custom=program.is_operated,
                can_stop=program.kind != Kind.OPERATOR,
            )
            for program, placed in pods
        ]

    def _unreadable(self, name: str, site: Site) -> list[str] | None:
        """Return the claims on dead nodes, or None if nothing can be read."""
        claims = self.world.claims_in(name)
        lost = [claim for claim, node in claims.items() if node in site.dead]
        return None if not site.responds or (claims and len(lost) == len(claims)) else lost

    def take_copy(self, name: str) -> StandbyCopy | None:
        own, claims, now = self.namespaces[name], self.world.claims_in(name), time_of(self.now)
        site, other, before = self.sites[own.state.cluster], self.other_than(own.state.cluster), own.copy
        is_possible = claims and other.responds and not other.dead and name not in other.assigned and own.state.backup
        if self.world.standby == StandbyKind.COLD or not is_possible or (lost := self._unreadable(name, site)) is None:
            return None
        if lost and (before is None or before.origin != own.state.origin):
            return None
        own.copy = StandbyCopy(
            name=f"copy-{self.now}",
            origin=own.state.origin,
            time=now,
            source_time=now,
            sequence=own.state.backup.sequence,
            backup_time=now,
            claims={claim: {} for claim in claims},
            contents={},
            volumes={},
            earlier={claim: before.time_of(claim) for claim in lost},
        )
        self.note_saved(name, site, is_complete=not lost)
        return own.copy

    def take_backup(self, name: str, request: str = "") -> ReportedBackup | None:
        """Take a backup if that is possible. The first one counts as an hour old, as most are when they are needed."""
        own = self.namespaces[name]
        site, before = self.sites[own.state.cluster], own.state.backup
        lost = self._unreadable(name, site)
        if lost is None or (lost and before is None) or not (self.has_bucket and site.has_bucket):
            return None
        sequence, claims = before.sequence + 1 if before else 1, tuple(self.world.claims_in(name))
        time, earlier = (
            text_of(self.now - (0 if request or before else _HOUR)),
            {claim: before.earlier.get(claim, before.time) for claim in lost},
        )
        own.backup = ReportedBackup(
            f"backup-{self.now}", time, claims, own.state.origin, sequence, request, earlier=earlier
        )
        self.note_saved(name, site, is_complete=bool(request) and not lost)
        return own.backup

    def note_saved(self, name: str, site: Site, *, is_complete: bool) -> None:
        if is_complete and not site.runs(name, self.now):
            site.unsaved -= {name}

    # The turn for maintenance of the east.

    def _maintain(self) -> None:
        if not (self.wants_turn or self.turn):
            return
        states = {key_of(name): own.state for name, own in self.namespaces.items()}
        home = next(iter(states.values())).cluster
        application = Application(states, [self.other_than(home).name], home in self.healthy)
        facts = maintenance.Facts(
            member=EAST,
            now=time_of(self.now),
            clusters={name: self._cluster(site) for name, site in self.sites.items()},
            requests={_REQUEST: DOWNTIME} if self.wants_turn else {},
            stopped="",
            lost_hosts=(),
            applications={application.key: application},
            operations=list(self.turn_operations.values()),
        )
        self.turn, move = maintenance.next_step(self.turn, facts)
        if move:
            namespace, spec = move[0].operation(move[1])
            created = self.create(msgspec.convert(spec, Spec), namespace)
            self.turn_operations[created.uid] = created
        for operation in facts.operations:
            if maintenance.must_cancel(operation, facts):
                self.cancel(operation)
        if self.turn and self.turn.phase in (Phase.GRANTED, Phase.FAILED) and not self.turn.message:
            self.wants_turn = False
        if self.turn is None:
            self.turn_operations = {}

    def _cluster(self, site: Site) -> dict:
        nodes = {"total": len(NODES), "ready": len(NODES) - len(site.noticed_dead)}
        status = {"phase": READY if site.silent_since is None else UNREACHABLE, "nodes": nodes}
        return {"metadata": {"name": site.name}, "spec": {}, "status": status}
