"""What really happens in a site, and what the federation has noticed of that. Times are seconds since the start."""

import math
from dataclasses import dataclass, field

from cluster.data.leases.timers import STANDARD
from tests.federations.small_worlds.worlds import (
    MASTER,
    NODES,
    WEST,
    Kind as ProgramKind,
    Pods,
    Program,
    Published,
    Standby,
    World,
)

NEVER = -math.inf


@dataclass(slots=True)
class Site:
    world: World
    name: str
    has_power: bool = True
    has_api: bool = True
    has_link: bool = True
    """To the federation and to the clients of a published application."""
    has_bucket: bool = True
    dead: frozenset[str] = frozenset()
    """The nodes without power."""
    replaced: frozenset[str] = frozenset()
    """The nodes whose Pods without claims the site has moved to the other one."""
    assigned: frozenset[str] = frozenset()
    """The namespaces whose workloads it has."""
    stopped: frozenset[str] = frozenset()
    leased: dict[str, float] = field(default_factory=dict)
    """When the nodes have last renewed each namespace's lease."""
    written: dict[str, float] = field(default_factory=dict)
    """When they have last done so in the bucket."""
    revoked: frozenset[str] = frozenset()
    unsaved: frozenset[str] = frozenset()
    """The namespaces that have run since their claims were last copied."""
    silent_since: float | None = None
    """When the federation has noticed that the site does not respond."""
    noticed_dead: frozenset[str] = frozenset()

    def copy(self) -> "Site":
        other = Site(*(getattr(self, name) for name in self.__slots__))
        other.leased, other.written = dict(self.leased), dict(self.written)
        return other

    def fingerprint(self, now: float) -> tuple:
        ages = tuple(min(now - self.leased.get(name, NEVER), STANDARD.lease) for name in self.world.namespaces)
        silence = None if self.silent_since is None else min(now - self.silent_since, STANDARD.wait)
        faults = self.has_power, self.has_api, self.has_link, self.has_bucket, self.dead, self.noticed_dead
        return faults, self.replaced, self.assigned, self.stopped, self.revoked, self.unsaved, ages, silence

    @property
    def is_whole(self) -> bool:
        return self.responds and self.has_bucket and not self.dead

    @property
    def serves_api(self) -> bool:
        return self.has_power and self.has_api and not (self.world.has_one_master and MASTER in self.dead)

    @property
    def responds(self) -> bool:
        return self.serves_api and self.has_link

    def _nodes_of(self, program: Program) -> tuple[str, ...]:
        """Return the node of each Pod that exists."""
        is_stopped = program.namespace in self.stopped and program.kind != ProgramKind.OPERATOR
        if program.namespace not in self.assigned or is_stopped:
            return ()
        spare = next((node for node in NODES if node not in self.replaced), "")
        return tuple(
            spare if node in self.replaced and spare and not program.claims else node for node in program.nodes
        )

    def has_pods(self, namespace: str) -> bool:
        """Return whether a node with power has one, so that it tries to keep the lease."""
        nodes = (node for program in self.world.programs_in(namespace) for node in self._nodes_of(program))
        return self.has_power and not self.dead.issuperset(nodes)

    def silent_writers(self, namespace: str) -> set[str]:
        """Return the dead nodes that have a Pod with a claim. The API keeps such a Pod, even if it is deleted."""
        return {node for each in self.world.programs_in(namespace) if each.claims for node in each.nodes} & self.dead

    def running(self, program: Program, now: float) -> int:
        if not self.has_power or now >= self.leased.get(program.namespace, NEVER) + STANDARD.lease:
            return 0
        return sum(node not in self.dead for node in self._nodes_of(program))

    def runs(self, namespace: str, now: float) -> bool:
        return any(self.running(program, now) for program in self.world.programs_in(namespace))

    @property
    def can_become_ready(self) -> bool:
        return self.name != WEST or self.world.standby not in (Standby.BROKEN, Standby.SMALL)

    def answers(self, now: float) -> bool:
        """Return whether the workload that clients use accepts their connections."""
        return self.has_link and self.can_become_ready and bool(self.running(self.world.programs[-1], now))

    def serves(self, now: float) -> bool:
        """Return whether each workload has all its Pods. One is enough if it has no claims, or answers clients."""
        probed = None if self.world.published == Published.NEVER else self.world.programs[-1]
        wanted = ((each, len(each.nodes) if each.claims and each is not probed else 1) for each in self.world.programs)
        is_reached = self.has_link or probed is None
        is_complete = all(self.running(program, now) >= count for program, count in wanted if program.nodes)
        return is_complete and is_reached and self.can_become_ready

    def reported_pods(self, namespace: str, now: float) -> Pods:
        """Return the Pods as the site's API shows them. They stay ready until their node is noticed to be dead."""
        can_be_ready = self.can_become_ready and now < self.leased.get(namespace, NEVER) + STANDARD.lease
        return tuple(
            (each, tuple((node, can_be_ready and node not in self.noticed_dead) for node in self._nodes_of(each)))
            for each in self.world.programs_in(namespace)
        )

    def renew(self, namespace: str, now: float, *, is_confirmed: bool, has_bucket: bool) -> None:
        if is_confirmed and self.responds:
            self.leased[namespace] = now
        elif has_bucket and self.has_bucket and namespace not in self.revoked and self.has_pods(namespace):
            self.leased[namespace] = self.written[namespace] = now

    def be_noticed(self, now: float) -> None:
        """Let the site's controllers and the federation see what has changed."""
        if self.serves_api:
            self.replaced = self.noticed_dead & self.dead or self.replaced - (self.noticed_dead or frozenset(NODES))
            self.noticed_dead = self.dead
        self.silent_since = None if self.responds else now if self.silent_since is None else self.silent_since
