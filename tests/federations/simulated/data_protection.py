"""
Histories of applications that `federate protect` has protected: before their deployment, after it, or in a member.

`python -m tests.federations.simulated.data_protection SEED...` prints histories.
"""

import asyncio
import logging
import random
import sys
from dataclasses import dataclass, fields

from cluster.api.resources import CONFIG_MAPS, PODS
from cluster.backups.helm_records import write_release
from cluster.backups.selection import list_all
from cluster.machinery import yaml_document
from cluster.machinery.objects import Object, name_of
from federation.api.resources import CLUSTERS, PROPAGATION_POLICIES
from federation.host.protection.command import Protector
from federation.host.protection.keys.choice import bucket_at
from federation.host.protection.options import Options
from federation.host.protection.plan import Federation
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_applications import Manifest
from tests.federations.simulated.data_disasters import run_disaster
from tests.federations.simulated.data_history import CREDENTIALS, SCHEDULE, DataHistory
from tests.federations.simulated.data_shapes import Shape, draw_shape
from tests.federations.simulated.data_sites import NAME, NAMESPACE

BUCKET = bucket_at(SCHEDULE["repository"]["url"], dict.fromkeys(CREDENTIALS, "secret"))
BEFORE, AFTER, IN_MEMBER = "before", "after", "in a member"
HOME, NOTEBOOK = "home-ada", "notebook-ada"
_STATE = {"position": "100"}
_SETTINGS = CONFIG_MAPS, {"metadata": {"name": "settings"}, "data": {"a": "b"}}


class NoConversion:
    async def downtimes(self, _cluster: str, _namespace: str, claims: list[str]) -> dict[str, str]:
        return dict.fromkeys(claims, "a restart")

    async def convert(self, *_: object) -> None:
        raise AssertionError("only real hosts convert a claim")


async def protector(history: DataHistory, lines: list[str]) -> Protector:
    clusters = {name_of(cluster): cluster for cluster in await list_all(history.stack.api, CLUSTERS)}
    federation = Federation(history.stack.api, clusters, history.commands.members)
    return Protector(federation=federation, converter=NoConversion(), report=lines.append)


async def protect(history: DataHistory, seconds: float = 600, **options: object) -> list[str]:
    """Return what the command prints."""
    lines: list[str] = []
    history.schedule = NAMESPACE
    await history.watch_placement()
    wanted = Options(**{"namespace": NAMESPACE, "bucket": BUCKET, **options})
    await (await protector(history, lines)).protect(wanted, seconds)
    return lines


async def install(history: DataHistory, objects: list[Manifest], cluster: str = "east") -> None:
    """Apply the objects straight to a member, and wait for their Pods."""
    for kind, manifest in objects:
        await history.commands.members[cluster].apply(
            kind, manifests.in_namespace(kind, manifest), field_manager="helm"
        )
    await asyncio.sleep(15)


async def create_notebook(history: DataHistory, cluster: str, *, is_warm: bool = True) -> None:
    """As a program, create a user's Pod without an owner, and its claim if that is missing."""
    site, member, home = history.sites[cluster], history.commands.members[cluster], manifests.claim(HOME)
    site.writes_every_claim = True
    claims = [] if site.claim(HOME) else [manifests.with_instant_copies(home) if is_warm else home]
    pod = manifests.bare_pod(NOTEBOOK, [HOME])
    pod[1]["metadata"]["labels"] = {"app": "notebook"}
    for kind, manifest in (*claims, pod):
        await member.create(kind, manifests.in_namespace(kind, manifest), params={"fieldManager": "hub"})


def helm_record(release: str, objects: list[Object], revision: int = 1, **fields: object) -> Object:
    """Return the Secret in which Helm records a revision with these objects."""
    labels = {"owner": "helm", "name": release, "version": str(revision), "status": "deployed"}
    metadata = {"name": f"sh.helm.release.v1.{release}.v{revision}", "namespace": NAMESPACE, "labels": labels}
    record = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "helm.sh/release.v1", "data": {}}
    manifest = "".join(f"---\n{yaml_document.dump(obj)}" for obj in objects)
    write_release(record, {"name": release, "namespace": NAMESPACE, "info": {}, "manifest": manifest, **fields})
    return record


def lasting_pods(history: DataHistory) -> set[str]:
    pods = history.sites["east"].member.objects(PODS, NAMESPACE)
    return {pod["metadata"]["uid"] for pod in pods if pod["metadata"].get("labels", {}).get("app") in (NAME, "web")}


@dataclass
class ProtectedShape(Shape):
    deployed: str = IN_MEMBER
    """When and where the application was deployed, relative to the command."""
    has_notebook: bool = False
    """Whether a program creates a claim and a Pod without an owner after the command."""
    is_started: bool = False
    first_write: tuple[int, ...] = ()
    """The database's, if its program also keeps state in ConfigMaps."""

    def manifests(self) -> list[Manifest]:
        rules = [manifests.DATABASE_RULE] * self.has_kind_rule
        return [*rules, *self.objects()] if self.is_started else rules

    def objects(self) -> list[Manifest]:
        workloads = self._workloads()
        workloads = list(map(manifests.with_instant_copies, workloads)) if self.copy_seconds else workloads
        return [*workloads, _SETTINGS, *(self._routes() or [manifests.service(NAME)])]

    async def start(self, history: DataHistory) -> None:
        self.is_started = True
        history.manifests = self.manifests()
        if self.has_operator:
            await history.install_operator()
        if self.deployed == IN_MEMBER:
            await install(history, self.objects())
            await self._write_as_program(history)
        elif self.deployed == BEFORE:
            await history.stack.api.patch(CLUSTERS, "west", {"spec": {"unschedulable": True}})
            await history.apply_manifests()
            await asyncio.sleep(15)
            await history.stack.api.patch(CLUSTERS, "west", {"spec": {"unschedulable": False}})
        else:
            await protect(history, cluster="east")
            await history.apply_manifests()
            await asyncio.sleep(15)
        before = lasting_pods(history)
        lines = await protect(history, loss_seconds=180, privileged=self.tunes_kernel)
        assert lines[-1] == f"Namespace {NAMESPACE} is Protected.", lines
        limit = {"spec": {"failover": {"data": {"maxAgeSeconds": self.max_age or None}}}}
        await history.stack.api.patch(PROPAGATION_POLICIES, NAMESPACE, limit, namespace=NAMESPACE)
        assert before and lasting_pods(history) == before, "a Pod has restarted"  # noqa: PT018 - one property
        if self.has_notebook:
            await create_notebook(history, "east", is_warm=bool(self.copy_seconds))
            await asyncio.sleep(30)

    async def _write_as_program(self, history: DataHistory) -> None:
        """Create a ConfigMap, and add a key to a declared one."""
        east, self.first_write = history.commands.members["east"], history.sites["east"].volume[:1]
        await east.create(CONFIG_MAPS, {"metadata": {"name": "cursor"}, "data": _STATE}, namespace=NAMESPACE)
        await east.patch(CONFIG_MAPS, "settings", {"data": _STATE}, namespace=NAMESPACE)

    def check_end(self, history: DataHistory) -> None:
        for site in history.sites.values():
            if self.first_write and site.has_database and site.volume[:1] == self.first_write:
                for name in ("cursor", "settings"):
                    data = (site.member.get(CONFIG_MAPS, name, NAMESPACE) or {}).get("data", {})
                    assert data.items() >= _STATE.items(), f"{site.name} has the data without ConfigMap {name}: {data}"


def run_protected(seed: int, script: tuple[str, ...] = ()) -> list[str]:
    chance = random.Random(f"protect {seed}")
    drawn = draw_shape(chance)
    shape = ProtectedShape(**{each.name: getattr(drawn, each.name) for each in fields(drawn)})
    shape.deployed, shape.copy_seconds = chance.choice((BEFORE, AFTER, IN_MEMBER, IN_MEMBER)), chance.choice((0, 5))
    shape.fencing, shape.is_replicated, shape.has_north, shape.max_age = True, False, False, 0
    shape.tunes_kernel = chance.random() < 0.25 and not shape.has_operator
    shape.has_notebook = chance.random() < 0.25
    shape.has_replaced_volume = chance.random() < 0.25 and not shape.has_operator
    return run_disaster(seed, script, shape)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    for argument in sys.argv[1:]:
        sys.stdout.write("\n".join(run_protected(int(argument))) + "\n")
