"""The applications and the sites that the search begins with, and their Kubernetes objects."""

import dataclasses
import functools
import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from cluster.data.applications.inventory import Claim, Inventory, Workload
from cluster.data.applications.scheduling.layout import Site as Nodes
from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.api.records.state import DataState
from federation.applications.inventory.source import Source, assess, with_only_master
from federation.applications.standby import room
from federation.placement.volumes.patterns import Declared, declared_by, owner_of

EAST, WEST = "east", "west"
MASTER, WORKER = NODES = ("first", "second")


class Kind(StrEnum):
    STATEFUL_SET = "StatefulSet"
    DEPLOYMENT = "Deployment"
    """It has no claim."""
    OPERATOR = "Database"
    """The federation cannot stop its Pods."""
    OPERATOR_WITH_RULE = "RuledDatabase"


class Standby(StrEnum):
    WARM = "warm"
    COLD = "cold"
    SMALL = "small"
    """It has room for the application, but not beside another one that would arrive from the same site."""
    BROKEN = "broken"
    """The application's Pods start there, and never become ready."""


class Published(StrEnum):
    NEVER = "unpublished"
    ALWAYS = "published"
    FORMERLY = "firewalled"
    """It has answered probes. For a day now, a firewall has admitted only its clients."""


@dataclass(frozen=True)
class Program:
    """A workload. One that is scaled to zero has the claim of its former Pod on the worker."""

    name: str
    namespace: str
    kind: Kind
    nodes: tuple[str, ...]
    """That of each Pod, in either site."""

    def __str__(self) -> str:
        return f"{self.kind}:{self.namespace}/{self.name}@{'+'.join(self.nodes) or 'none'}"

    @property
    def title(self) -> str:
        return f"{self.kind} {self.name}"

    @property
    def is_operated(self) -> bool:
        return self.kind in (Kind.OPERATOR, Kind.OPERATOR_WITH_RULE)

    @functools.cached_property
    def claims(self) -> dict[str, str]:
        """The node of each claim."""
        nodes = () if self.kind == Kind.DEPLOYMENT else self.nodes or (WORKER,)
        return {f"data-{self.name}-{index}": node for index, node in enumerate(nodes)}

    @functools.cached_property
    def template(self) -> dict:
        spec = {"replicas": len(self.nodes), "template": {"spec": {"containers": []}}}
        spec |= {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]} if self.kind == Kind.STATEFUL_SET else {}
        group = "example.com/v1" if self.is_operated else "apps/v1"
        return {"apiVersion": group, "kind": self.kind.value, "metadata": {"name": self.name}, "spec": spec}

    def pod(self, index: int, node: str = "", *, is_ready: bool = False) -> dict:
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{self.name}-{index}"}}]
        container = {"name": "main", "image": "main", "resources": {"requests": {"cpu": "1"}}}
        container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}] if self.claims else []
        spec = {"containers": [container], "volumes": volumes if self.claims else []}
        owner = {"apiVersion": self.template["apiVersion"], "kind": self.kind.value, "name": self.name, "uid": "1"}
        return {
            "metadata": {"name": f"{self.name}-{index}", "namespace": self.namespace, "ownerReferences": [owner]},
            "spec": spec | ({"nodeName": node} if node else {}),
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]},
        }


@dataclass(frozen=True)
class World:
    programs: tuple[Program, ...]
    """The last one is the one that clients use."""
    published: Published = Published.NEVER
    has_one_master: bool = False
    """The first node runs the only API server. Otherwise the API outlasts any node."""
    standby: Standby = Standby.WARM

    def __str__(self) -> str:
        masters = "one-master" if self.has_one_master else "three-masters"
        return " ".join(map(str, (*self.programs, self.published, masters, self.standby)))

    @functools.cached_property
    def namespaces(self) -> tuple[str, ...]:
        return tuple(sorted({program.namespace for program in self.programs}))

    def programs_in(self, namespace: str) -> list[Program]:
        return [program for program in self.programs if program.namespace == namespace]

    def claims_in(self, namespace: str) -> dict[str, str]:
        return {name: node for program in self.programs_in(namespace) for name, node in program.claims.items()}

    @functools.cached_property
    def declared(self) -> dict[str, Declared]:
        templates = {name: [program.template for program in self.programs_in(name)] for name in self.namespaces}
        return {
            name: dataclasses.replace(declared_by(own, []), is_whole_namespace=True) for name, own in templates.items()
        }

    @functools.cached_property
    def lack_of_room(self) -> Problem | None:
        """What the federation finds when it tries the Pods on the standby's nodes."""
        if self.standby != Standby.SMALL:
            return None
        pods = {key_of(name): [] for name in self.namespaces}
        for program in self.programs:
            pods[key_of(program.namespace)] += map(program.pod, range(len(program.nodes)))
        allocatable = {"cpu": str(sum(map(len, pods.values()))), "memory": "1Gi", "pods": "10"}
        status = {"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]}
        pods[key_of("neighbor")] = [Program("other", "neighbor", Kind.DEPLOYMENT, ()).pod(0)]
        return room.lack_of_room(
            Nodes(nodes=[{"metadata": {"name": "only"}, "spec": {}, "status": status}]), pods, EAST, WEST
        )


def key_of(namespace: str) -> Key:
    return Key(namespace, namespace)


Pods = tuple[tuple[Program, tuple[tuple[str, bool], ...]], ...]
"""For each workload of a namespace, the node of each Pod and whether it is ready."""


@functools.cache
def reading(pods: Pods, dead: frozenset[str], declared: Declared, claims: tuple[str, ...], master: str) -> Source:
    """Return what the federation concludes from a namespace's objects."""
    workloads, found = [], {}
    for program, placed in pods:
        own = tuple(program.pod(index, node, is_ready=is_ready) for index, (node, is_ready) in enumerate(placed))
        workloads += [Workload(owner_of(program.template), owner_of(program.template), own, is_batch=False)] * bool(own)
        for index, (name, node) in enumerate(program.claims.items()):
            claim = {
                "metadata": {"name": name, "uid": name},
                "spec": {"volumeName": name},
                "status": {"phase": "Bound"},
            }
            found[name] = Claim(claim, node, own[index : index + 1])
    used = {*(claim.node for claim in found.values()), *(node for _, placed in pods for node, _ in placed)}
    inventory = Inventory(found, tuple(workloads), (), dict.fromkeys(dead & used, True))
    return with_only_master(
        assess(inventory, DataState(claims=claims), declared, {}, claims), inventory, declared, master
    )


def _layouts() -> Iterator[tuple[Program, ...]]:
    """Yield a database alone, with a front end in its namespace, and with the same front end in another one."""
    databases = [Program("db", "db", Kind.STATEFUL_SET, nodes) for nodes in ((), (MASTER,), (WORKER,), NODES)]
    databases.append(Program("db", "db", Kind.OPERATOR, (WORKER,)))
    yield from ((database,) for database in databases if database.nodes)
    front_ends = (Kind.DEPLOYMENT, ()), (Kind.DEPLOYMENT, (MASTER,)), (Kind.DEPLOYMENT, NODES)
    front_ends += (Kind.STATEFUL_SET, (MASTER,)), (Kind.STATEFUL_SET, (WORKER,))
    for database, (kind, nodes), namespace in itertools.product(databases, front_ends, ("db", "web")):
        if database.nodes or nodes:
            yield database, Program("web", namespace, kind, nodes)


def _worlds() -> Iterator[World]:
    """Yield every layout with a warm standby, and a few of them with each other standby and with a firewall."""
    for programs, has_one_master in itertools.product(_layouts(), (False, True)):
        yield World(programs, Published.NEVER, has_one_master)
        if programs[-1].nodes:
            yield World(programs, Published.ALWAYS, has_one_master)
    front_end = Program("web", "web", Kind.DEPLOYMENT, (MASTER,))
    for kind, others in itertools.product((Kind.STATEFUL_SET, Kind.OPERATOR_WITH_RULE), ((), (front_end,))):
        programs = (Program("db", "db", kind, (WORKER,)), *others)
        yield World(programs, Published.FORMERLY)
        yield from (World(programs, Published.ALWAYS, standby=standby) for standby in Standby)


def worlds() -> dict[str, World]:
    """Return each world by its description."""
    return {str(world): world for world in _worlds()}
