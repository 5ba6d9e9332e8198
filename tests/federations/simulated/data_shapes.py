"""Draws an application, and sites in which it fits."""

import random
from dataclasses import dataclass, field, fields

from federation.failover.inventory.patterns import NEEDED_REPLICAS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_applications import Manifest
from tests.federations.simulated.data_sites import NAME

SCHEDULES = ("@every 1m", "@every 1m", "@every 5m", "@every 1h", "@every 24h")
MAX_REPLICAS = 2
DATABASE_PORT = 5432


@dataclass
class Shape:
    """The default is one StatefulSet with one claim. A history changes the fields, and applies the manifests again."""

    has_operator: bool = False
    """Whether an operator runs the database."""
    has_kind_rule: bool = False
    """Whether the federation knows how to stop that operator's Pods."""
    replicas: int = 1
    is_quorum: bool = False
    """Whether the replicas keep the same data, and acknowledge writes while a majority of them runs."""
    has_budget: bool = False
    """Whether a PodDisruptionBudget lets one of the database's Pods be unavailable."""
    has_log: bool = False
    """Whether each Pod of the database has a second claim."""
    tunes_kernel: bool = False
    """Whether the Pods of the database's StatefulSet have a privileged init container."""
    has_replaced_volume: bool = False
    """Whether its Pod template has a volume with the name of its claim template."""
    when_scaled: str = "Retain"
    is_spread: bool = False
    """Whether the database's Pods need different nodes."""
    cache: str = ""
    """Whether there is a second StatefulSet, and whether it runs `apart` from the database or `anywhere`."""
    is_cache_optional: bool = False
    """Whether the application serves without that StatefulSet, as without a read replica, and says so."""
    web: str = ""
    """Whether there is a Deployment, and whether it runs `near` the cache, `apart` from it, or `anywhere`."""
    files: str = ""
    """The size of a claim of the Deployment."""
    shares_files: bool = False
    """Whether that claim is ReadWriteMany, and the Deployment has two replicas."""
    size: str = "1Gi"
    """Of the claim templates of the database's StatefulSet."""
    added: list[str] = field(default_factory=list)
    """Further StatefulSets."""
    has_job: bool = False
    has_cron_job: bool = False
    schedule: str = "@every 1m"
    copy_seconds: int = 0
    """The interval of the warm standby, if there is one."""
    is_replicated: bool = False
    fencing: bool = False
    max_age: int = 0
    has_probes: bool = False
    published: str = ""
    """Whether the database's `service` has a name in the federation's zone, or an `ingress` for all workloads."""
    nodes: int = 2
    """In `east` and in `west`."""
    has_north: bool = False
    """Whether there is a second standby. It has no node, and a pool of one."""

    def __str__(self) -> str:
        default = type(self)()
        changed = (each.name for each in fields(self) if getattr(self, each.name) != getattr(default, each.name))
        return f"Shape({', '.join(f'{name}={getattr(self, name)!r}' for name in changed)})"

    def pods(self) -> dict[str, int]:
        """Return the number of Pods of each workload that runs all the time."""
        others = [name for name in ("cache", "web") if getattr(self, name)]
        pods = {NAME: self.replicas, **dict.fromkeys([*others, *self.added], 1)}
        return pods | ({"web": 2} if self.shares_files else {})

    def needed(self) -> set[str]:
        """Return the workloads of which a request needs one Pod."""
        return self.pods().keys() - ["cache"] * self.is_cache_optional

    def paths(self) -> dict[str, str]:
        """Return the workload for each path of the Ingress."""
        paths = {"/" if name == "web" else f"/{name}": name for name in self.pods() if name in self.needed()}
        return paths if self.published == "ingress" else {}

    def _routes(self) -> list[Manifest]:
        if self.published == "service":
            return [manifests.service(NAME, DATABASE_PORT)]
        return manifests.ingress(self.paths()) if self.published else []

    def manifests(self) -> list[Manifest]:
        data = {"fencing": True} if self.fencing else {}
        data |= {"warmStandby": {"intervalSeconds": self.copy_seconds}} if self.copy_seconds else {}
        data |= {"maxAgeSeconds": self.max_age} if self.max_age else {}
        replicated = NAME * self.is_replicated
        own = manifests.protected(*self._workloads(), replicated=replicated, schedule=self.schedule, **data)
        return [*[manifests.DATABASE_RULE] * self.has_kind_rule, *own]

    async def start(self, history: object) -> None:
        """Run the commands that follow the first apply of the manifests."""

    def check_end(self, history: object) -> None:
        """Check what only this kind of shape promises, once its history is over."""

    def violation(self, history: object) -> str:
        """Return what is wrong now, by the properties that only this shape has."""
        return ""

    def _workloads(self) -> list[Manifest]:
        apart, volumes = [NAME] * self.is_spread, ["data", *["log"] * self.has_log]
        if self.has_operator:
            workloads = [manifests.database(NAME, self.replicas, apart=apart)]
        elif self.is_quorum:
            workloads = [manifests.quorum(NAME, self.replicas)]
        else:
            workloads = [manifests.stateful_set(NAME, self.replicas, volumes, self.when_scaled, apart=apart)]
        for template in workloads[0][1]["spec"].get("volumeClaimTemplates", ()):
            template["spec"] = manifests.storage(self.size)
        if self.tunes_kernel:
            workloads[0][1]["spec"]["template"]["spec"] |= manifests.kernel_tuning()
        if self.has_replaced_volume:
            manifests.add_replaced_volume(workloads[0][1])
        if self.has_budget:
            workloads.append(manifests.budget(NAME, maxUnavailable=1))
        if self.cache:
            workloads.append(manifests.stateful_set("cache", apart=[NAME] * (self.cache == "apart")))
            if self.is_cache_optional:
                workloads[-1][1]["metadata"]["annotations"] = {NEEDED_REPLICAS: "0"}
        claims, rule = ["files"] * bool(self.files), {self.web: ["cache"]} if self.web in ("near", "apart") else {}
        workloads += [
            (manifests.shared_claim if self.shares_files else manifests.claim)(name, self.files) for name in claims
        ]
        if self.web:
            workloads.append(manifests.deployment("web", self.pods()["web"], claims=claims, **rule))
        if self.has_job:
            workloads.append(manifests.job("setup"))
        if self.has_cron_job:
            workloads.append(manifests.cron_job("report", 2, claims=claims, near=["web"] * bool(claims)))
        return [*workloads, *map(manifests.stateful_set, self.added)]


def draw_shape(chance: random.Random) -> Shape:
    def often(share: float) -> bool:
        return chance.random() < share

    shape = Shape(has_operator=often(0.25), replicas=chance.choice((1, 1, MAX_REPLICAS)), is_spread=often(0.3))
    shape.cache = chance.choice(("", "", "anywhere", "apart", "apart"))
    shape.web = chance.choice(("", "anywhere", *(("near", "apart") if shape.cache else ())))
    shape.files = "1Gi" if shape.web and often(0.6) else ""
    shape.has_job, shape.has_cron_job = often(0.25), often(0.25)
    shape.schedule, shape.fencing, shape.has_probes = chance.choice(SCHEDULES), often(0.6), often(0.5)
    if shape.has_operator:
        shape.has_kind_rule = often(0.6)
    else:
        shape.has_log, shape.when_scaled = often(0.2), chance.choice(("Retain", "Delete"))
        shape.is_replicated = often(0.25)
    if not shape.is_replicated:
        shape.copy_seconds, shape.has_north = chance.choice((0, 0, 10, 20, 30)), often(0.15)
    shape.max_age = 150 * often(0.2)
    shape.shares_files = bool(shape.files) and not shape.has_job
    shape.nodes = 3 if "apart" in (shape.cache, shape.web) else 2
    return shape
