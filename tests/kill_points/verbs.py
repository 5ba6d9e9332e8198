"""The commands under test, with their arguments and postconditions."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from tests.kill_points.site import Site

WORK = """
apiVersion: v1
kind: Pod
metadata: {name: NAME, namespace: default}
spec:
  nodeName: NODE
  tolerations: [{operator: Exists}]
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: "hanse.local/web:1"}]
"""


@dataclass(slots=True)
class World:
    """A cluster and its expected state during a lifecycle."""

    site: Site
    masters: int
    releases: tuple[str, str] = ("", "")
    """Two different releases to upgrade between."""
    runs: str = ""
    """The release that it should run."""
    containers: dict[str, str] = field(default_factory=dict)
    """Pod -> its container and restart count, which no command may change."""
    written: str = ""
    """Value that was stored last."""
    snapshot: str = ""
    worker: str = ""
    """The worker added by `nodes add`."""

    def work(self) -> None:
        """Create a Pod on each node."""
        for node in self.site.objects("nodes"):
            name = node["metadata"]["name"]
            self.site.kubectl("apply", "-f", "-", stdin=WORK.replace("NAME", f"on-{name}").replace("NODE", name))
        self.site.kubectl("wait", "--for=condition=Ready", "pod", "--all", "--timeout=60s")
        self.containers = self.found_containers()

    def found_containers(self) -> dict[str, str]:
        containers = {}
        for pod in self.site.objects("pods"):
            [status] = pod["status"].get("containerStatuses") or [{}]
            containers[pod["metadata"]["name"]] = f"{status.get('containerID')} {status.get('restartCount')}"
        return containers

    def write(self, value: str) -> None:
        config_map = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "written"},
            "data": {"value": value},
        }
        self.site.kubectl("apply", "-f", "-", stdin=json.dumps(config_map))
        self.written = value

    def faults(self) -> list[str]:
        """Return all deviations from the expected state."""
        site = self.site
        status = site.settled_status()
        problems = [] if status["healthy"] else [f"not healthy: {json.dumps(status)}"]
        if not status.get("hosts"):
            return problems
        hosts = sorted(host["name"] for host in status["hosts"])
        etcd = sorted(host["name"] for host in status["hosts"] if "etcd" in host["roles"])
        if (members := site.members(status)) != [(name, False) for name in etcd]:
            problems.append(f"etcd members are {members}")
        if (nodes := sorted(node["metadata"]["name"] for node in site.objects("nodes"))) != hosts:
            problems.append(f"nodes are {nodes}, hosts {hosts}")
        if cordoned := [n["metadata"]["name"] for n in site.objects("nodes") if n["spec"].get("unschedulable")]:
            problems.append(f"{cordoned} are cordoned")
        if self.runs and (runs := {host["release"] for host in status["hosts"]}) != {self.runs}:
            problems.append(f"hosts run {runs}, not {self.runs}")
        now = self.found_containers()
        problems += [
            f"{pod} is {now.get(pod)}, was {was}" for pod, was in self.containers.items() if now.get(pod) != was
        ]
        if self.written:
            value = site.kubectl("get", "configmap", "written", "-o", "jsonpath={.data.value}")
            problems += [] if value == self.written else [f"stored value is {value}, expected {self.written}"]
        again = site.provision("cluster", site.name)
        if "Nothing to do" not in again.out:
            problems.append(f"a second run made changes: {again.err}{again.out}")
        return problems + self._remains(status)

    def _remains(self, status: dict[str, Any]) -> list[str]:
        site = self.site
        leftovers = [f"left: {leftover}" for leftover in (*site.left_on_hosts(status), *site.left_here())]
        with site.state.lock():  # raises if a process still holds the lock
            return leftovers


@dataclass(frozen=True, slots=True)
class Verb:
    """One command in a cluster's lifecycle."""

    name: str
    arguments: Callable[[World], list[str]]
    before: Callable[[World], None] = lambda world: None
    """Sets up the command's preconditions."""
    after: Callable[[World], None] = lambda world: None
    """Updates the expected state after the command."""
    gone: bool = False
    """Whether the command destroys the cluster, in which case only that is checked."""


def _snapshot(world: World) -> None:
    world.write("in the snapshot")
    world.site.must("etcd", "snapshot", world.site.name)
    world.snapshot = sorted(path.name for path in world.site.state.snapshots.iterdir())[-1]
    world.write("after the snapshot")


def _restored(world: World) -> None:
    world.written = "in the snapshot"


def _added(world: World) -> None:
    names = sorted(node["metadata"]["name"] for node in world.site.objects("nodes"))
    world.worker = names[-1]
    world.work()


def _removed(world: World) -> None:
    world.containers.pop(f"on-{world.worker}", None)


def _next_release(world: World) -> None:
    first, other = world.releases
    world.runs = other if world.runs == first else first


def _grown(world: World) -> None:
    world.work()
    world.write("in the beginning")


VERBS = (
    Verb(
        "create",
        lambda world: [
            "cluster", world.site.name, f"--nodes={world.masters + 1}", f"--masters={world.masters}",
            f"--etcd={world.masters}",
        ],
        after=_grown,
    ),
    Verb("add", lambda world: ["nodes", "add", world.site.name], after=_added),
    Verb("upgrade", lambda world: ["upgrade", world.site.name, f"--to={world.runs}"], before=_next_release),
    Verb("rotate", lambda world: ["certs", "rotate", world.site.name]),
    Verb(
        "restore", lambda world: ["etcd", "restore", world.site.name, world.snapshot], before=_snapshot, after=_restored
    ),
    Verb("remove", lambda world: ["nodes", "remove", world.site.name, world.worker], after=_removed),
    Verb("destroy", lambda world: ["destroy", world.site.name, "--purge"], gone=True),
)  # fmt: skip
