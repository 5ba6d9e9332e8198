"""
A tenant's application that fails over and moves with its data, in a whole federation (stack.py).

`west` and `north` begin without nodes. The pool of `west` is declared; `north` publishes its own and is in pull mode.
"""

import asyncio
import base64
import contextlib
import random
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import msgspec

from cluster.api.resources import DEPLOYMENTS, LEASES, NAMESPACES, SECRETS, Resource, named
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.kinds import CLAIMS, DEFINITIONS, RESTORES, SCHEDULES
from cluster.machinery.objects import Key, Object, copy_object
from federation.api.records.application import states_of
from federation.api.records.current_copies import with_current_copy
from federation.api.records.requests import DATA_IN
from federation.api.records.state import DataState
from federation.api.refs import Ref, placement_key
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES, PROTECTED_APPLICATIONS, placement_name
from federation.applications.status.liveness import LEASE_NAME, silent_controller
from federation.applications.status.summary import data_summary
from federation.dns.probes.targets import NETWORKS
from federation.membership.join import join
from federation.membership.retention.marks import is_retained
from federation.recovery.run import adopt, overwrite
from federation.recovery.survey import survey
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_copies import CLASS, DEFAULT_CLASS, Kubelets, simulated_kubelets
from tests.federations.simulated.data_network import ADDRESSES, ZONE, simulated_network
from tests.federations.simulated.data_nodes import POOL
from tests.federations.simulated.data_replicas import replicating_kubelets
from tests.federations.simulated.data_restic import Storage, simulated_restic
from tests.federations.simulated.data_sites import (
    CLAIM,
    FILE,
    NAME,
    NAMESPACE,
    Site,
    Volume,
    Write,
    numbers_in,
    returning_member,
    separate_clocks,
    without_sockets,
)
from tests.federations.simulated.data_workloads import DATABASE_DEFINITION, DATABASES
from tests.federations.simulated.moved_database import Commands
from tests.federations.simulated.properties import BINDINGS
from tests.federations.simulated.stack import TENANT, Stack, background, running_apiserver
from tests.federations.simulated.staged_application import put
from tests.federations.templates import stateful_set
from tests.integration.federation.members import deployment
from tests.waiting import until

NAMES = ("east", "west", "north")
HOME = placement_key(Ref(SCHEDULES.group, SCHEDULES.kind, NAMESPACE, NAME))
POLICY = {
    "resourceSelectors": [
        {"apiVersion": kind.api_version, "kind": kind.kind} for kind in (SCHEDULES, STATEFUL_SETS, DEPLOYMENTS, SECRETS)
    ],
    "placement": {"clusterAffinities": [{"affinityName": name, "clusterNames": [name]} for name in NAMES]},
    "failover": {"tolerationSeconds": 3, "data": {"backupSchedule": NAME}},
}
BACKUP_SECONDS = 12
CREDENTIALS = ("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
SCHEDULE = {"schedule": "@every 10s", "repository": {"url": "s3:http://127.0.0.1/backups", "secretName": "repository"}}
MOVED = (f"{STATEFUL_SETS.qualified}/{NAME}",)


class DataHistory:
    """Events for scripted tests. generator/ draws its own. `owner` is the site whose writes count."""

    def __init__(self, stack: Stack, chance: random.Random, clients: dict[str, ApiClient], bucket: Storage) -> None:
        self.stack, self._chance, self.bucket = stack, chance, bucket
        self.writes: list[Write] = []
        self.sites = {name: Site(member, bucket, self.writes) for name, member in stack.members.items()}
        for site in self.sites.values():
            site.peers = self.sites
        self.owner, self.data = self.sites["east"], Object()
        self.commands = Commands(stack.api, clients, bucket.folder / "moves", NAMESPACE)
        self._acknowledged: Volume = ()
        """The writes that the database must have whenever it runs. Only a failover drops any."""
        self.watching = contextlib.AsyncExitStack()
        self.agent = contextlib.AsyncExitStack()
        """Closing it stops the agent of `north`."""
        self.schedule = NAME
        self.clusters: Callable[[], Iterable[Object]] = tuple
        self.applications: Callable[[], Iterable[Object]] = tuple
        self._leases: Callable[[], Iterable[Object]] = tuple
        self.kubelets: Kubelets | None = None
        self.manifests: list[tuple[Resource, Object]] = []
        self.new_key: dict[str, str] = {}
        """The bucket key that the owner has put into the manifest of the repository's Secret since, encoded."""
        self._story: list[str] = []
        self._is_recovering = False

    def status(self) -> Object:
        """Return what `federate status` shows, or nothing."""
        return self.summary_of(msgspec.convert(self.data, DataState)) if self.data else {}

    def summary_of(self, state: DataState, key: Key | None = None) -> Object:
        silent = silent_controller(next(iter(self._leases()), None), utc_now())
        key = key or Key(NAMESPACE, self.schedule)
        return data_summary(key, with_current_copy(state, self.clusters()), utc_now(), silent)

    def tell(self, text: str) -> None:
        self._story.append(f"{asyncio.get_running_loop().time():7.1f} {text}")

    def expect(self, holds: object, violation: str) -> None:
        if not holds:
            self.tell(f"WRONG: {violation}")

    def check(self) -> None:
        assert not any("WRONG" in line for line in self._story), "\n".join(self._story)

    async def run_sites(self) -> None:
        running: set[str] = set()
        while True:
            await asyncio.sleep(1)
            before, running = running, {name for name, site in self.sites.items() if site.has_database}
            for name in running - before:
                self.expect(self.sites[name] is self.owner, f"the database starts in {name} without the current data")
            current = self.owner.volume
            if self.owner.has_database:
                self.expect(current[: len(self._acknowledged)] == self._acknowledged, "a move has lost writes")
            for site in self.sites.values():
                site.tick()
            self.expect(self.owner.volume[: len(current)] == current, "the current data was overwritten")
            if self.owner.has_database:
                self._acknowledged = self.owner.volume

    async def tick_sites(self) -> None:
        """Like `run_sites`, for a history that has its own properties."""
        while True:
            await asyncio.sleep(1)
            for site in self.sites.values():
                site.tick()
                if site.twin:
                    site.twin.tick()

    async def watch_placement(self) -> None:
        """Start a new watch. One that resumes at a version of a lost store would miss changes."""
        await self.watching.aclose()
        name = placement_name(SCHEDULES.group, SCHEDULES.kind, self.schedule)
        placements = Informer(self.stack.api, PLACEMENTS, field_selector=f"metadata.name={name}", last_backoff=0.5)
        applications = Informer(self.stack.api, PROTECTED_APPLICATIONS, last_backoff=0.5)

        self.applications = applications.list

        def changed(*_: Object) -> None:
            state = states_of(placements.list(), applications.list()).get(Key(NAMESPACE, self.schedule))
            if placements.list() and (state is None or state.serial):  # else one watch is behind the other
                self._state_changed(state.as_json() if state else {})

        for informer in (applications, placements):
            informer.add_handler(changed, changed)
            await self.watching.enter_async_context(background(informer.run()))
        clusters = Informer(self.stack.api, CLUSTERS, last_backoff=0.5)
        self.clusters = clusters.list
        await self.watching.enter_async_context(background(clusters.run()))
        leases = Informer(self.stack.api, LEASES, field_selector=f"metadata.name={LEASE_NAME}", last_backoff=0.5)
        self._leases = leases.list
        await self.watching.enter_async_context(background(leases.run()))

    def _state_changed(self, data: Object) -> None:
        before, self.data = self.data, data
        if before != self.data:
            self.tell(str(self.data))
        site = self.sites.get(self.data.get("cluster"), self.owner)
        if site is not self.owner and not self._is_recovering:
            if "restored" in self.data:
                self.expect(site.volume == self.owner.volume[: len(site.volume)], "abandoned writes have come back")
                self.expect(site.volume, "the application starts empty")
                self._acknowledged = site.volume
            else:
                self.expect(site.volume == self.owner.volume, "a move has made a stale copy current")
            self.owner = site

    async def deploy(self) -> None:
        role = {"apiGroup": BINDINGS.group, "kind": "ClusterRole", "name": "edit"}
        await put(self.stack.api, NAMESPACES, "", NAMESPACE)
        if any(kind == DATABASES for kind, _ in self.manifests):
            await self.install_operator()
        await put(
            self.stack.api, BINDINGS, NAMESPACE, TENANT, roleRef=role, subjects=[{"kind": "User", "name": TENANT}]
        )
        await asyncio.sleep(5)
        await self.apply_manifests()

    async def install_operator(self) -> None:
        for site in self.sites.values():
            if not site.member.get(DEFINITIONS, DATABASES.qualified):
                site.member.put(DEFINITIONS, copy_object(DATABASE_DEFINITION))
        await self.stack.api.apply(DEFINITIONS, DATABASE_DEFINITION, field_manager="history")
        rule = {"apiGroups": [DATABASES.group], "resources": [DATABASES.plural], "verbs": ["*"]}
        role = {"apiGroup": BINDINGS.group, "kind": "Role", "name": "databases"}
        await put(self.stack.api, named("roles.rbac.authorization.k8s.io"), NAMESPACE, "databases", rules=[rule])
        subjects = [{"kind": "User", "name": TENANT}]
        await put(self.stack.api, BINDINGS, NAMESPACE, "databases", roleRef=role, subjects=subjects)

    async def apply_manifests(self) -> None:
        for kind, manifest in self.manifests:
            if not kind.namespaced:
                await put(self.stack.api, kind, "", NAME, **manifest)
                continue
            metadata = {"name": NAME, **manifest.get("metadata", {}), "namespace": NAMESPACE}
            fields = {**manifest, "metadata": metadata}
            if (kind, metadata["name"]) == (SECRETS, SCHEDULE["repository"]["secretName"]):
                fields["data"] = manifest["data"] | self.new_key
            await put(self.stack.tenant, kind, NAMESPACE, NAME, **fields)

    async def annotate(self, key: str, cluster: str) -> None:
        patch = {"metadata": {"annotations": {key: f"{cluster}/{len(self._story)}"}}}
        await self.stack.tenant.patch(SCHEDULES, NAME, patch, namespace=NAMESPACE)

    async def calm_down(self) -> None:
        """End all trouble. The application must then run once, be backed up, and have lost no copy of any write."""
        await self.reconnect()
        self.bucket.failing_schedules.clear()
        for _ in range(30):
            await asyncio.sleep(BACKUP_SECONDS)
            if not (unfinished := self._unfinished()):
                break
        self.expect(not unfinished, f"in the end, {unfinished}")
        copies = [volume for site in self.sites.values() for volume in site.claims().values()]
        copies += [numbers_in(data) for snapshot in self.bucket.snapshots() for data in snapshot.files.values()]
        self.expect(set(range(len(self.writes))) <= set().union(*copies), "a copy of the data was not kept")
        self.check()

    def _unfinished(self) -> str:
        for kind in (STATEFUL_SETS, DEPLOYMENTS, SCHEDULES, RESTORES):
            names = [name for name, site in self.sites.items() if site.member.objects(kind, NAMESPACE)]
            if names != ([] if kind == RESTORES else [self.owner.member.name]):
                return f"{names} have a {kind.kind}"
        if not self.owner.has_database:
            return "the database is stopped"
        if is_retained(self.owner.member.get(CLAIMS, CLAIM, NAMESPACE)):
            return "the current data is listed as retained"
        return "" if self.has_backup() else "there is no backup"

    def has_backup(self) -> bool:
        return any(
            {"record", f"origin={self.data.get('origin')}"} <= {*entry.tags} for entry in self.bucket.snapshots()
        )

    # Events.

    async def cut_off(self, name: str = "") -> None:
        """The site keeps writing and taking backups."""
        await self.sites[name or self.owner.name].change(link=False)

    async def lose_power(self) -> None:
        await self.owner.change(power=False)

    async def stop_api(self) -> None:
        await self.owner.change(api=False)

    async def reconnect(self) -> None:
        for site in self.sites.values():
            await site.change(power=True, api=True, link=True)
        await self.stack.wait_phase(*NAMES)

    async def fail_over(self) -> None:
        """Cut the owner off while the standbys are healthy. If there is a backup, one of them must take over."""
        await self.reconnect()
        await asyncio.sleep(5)
        before = self.owner
        await self.cut_off()
        for _ in range(120):
            await asyncio.sleep(1)
            if self.owner is not before and self.owner.has_database:
                return
        self.expect(not self.has_backup() and "restored" not in self.data, "no standby has taken over")

    async def break_backups(self) -> None:
        self.bucket.failing_schedules = set(NAMES) - {self.owner.name}

    async def lose_policy(self) -> None:
        """For a while, the policy has no `failover.data`, and would fail back."""
        await self.reconnect()
        for spec in ({**POLICY, "failover": {}}, POLICY):
            await put(self.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=spec)
            await asyncio.sleep(5)

    async def restart(self) -> None:
        await self.stack.stop_manager()
        await self.stack.start_manager()

    async def restore_store(self) -> None:
        """Return the federation's store to before a failover, and recover."""
        stack = self.stack
        await stack.back_up()
        await self.fail_over()
        if self._chance.random() < 0.5:
            await self.reconnect()
        await asyncio.sleep(20)
        self._is_recovering = True
        await stack.restore()
        await self.watch_placement()
        await self.reconnect()
        await asyncio.sleep(20)
        surveyed = await survey(stack.api, self.commands.members)
        if self._chance.random() < 0.5:
            await adopt(stack.api, surveyed, prefer=NAMES)
        else:
            await overwrite(stack.api, surveyed, prune=False)
        await asyncio.sleep(10)
        if not self.data.get("cluster"):
            await self.annotate(DATA_IN, self.owner.member.name)
            await asyncio.sleep(5)
        self.expect(self.data.get("cluster") == self.owner.member.name, "the restored store has chosen stale data")
        self._is_recovering = False


def application(
    *, fencing: bool, warm: bool = False, has_web: bool = True, is_quick: bool = False, **schedule: object
) -> Iterator[tuple[Resource, Object]]:
    policy, database = copy_object(POLICY), copy_object(stateful_set(NAME, 1)["spec"])
    if warm:
        policy["failover"]["data"]["warmStandby"] = {"bytesPerSecond": 2048}
        database["volumeClaimTemplates"][0]["spec"]["storageClassName"] = CLASS["metadata"]["name"]
    policy["failover"]["data"] |= {"fencing": True} if fencing else {}
    if is_quick:
        del policy["failover"]["tolerationSeconds"]
        policy["failover"]["data"] |= {"timers": "FromObjective", "objectives": {"recoverySeconds": 45}}
    yield PROPAGATION_POLICIES, {"spec": policy}
    keys = dict.fromkeys(CREDENTIALS, base64.b64encode(b"secret").decode())
    yield SECRETS, {"metadata": {"name": "repository"}, "data": keys}
    yield STATEFUL_SETS, {"spec": database}
    if has_web:
        yield DEPLOYMENTS, deployment("web", NAMESPACE, replicas=2)
    yield SCHEDULES, {"spec": SCHEDULE, **schedule}


@contextlib.asynccontextmanager
async def starting_application(
    home: Path,
    seed: int = 0,
    *,
    names: Sequence[str] = NAMES,
    is_checked: bool = True,
    has_probes: bool = False,
    has_names: bool = False,
    pulls: bool = True,
    warm: bool = False,
    has_replicas: bool = False,
    nodes: Mapping[str, int] = {},
    every_claim: bool = False,
    manifests: Iterable[tuple[Resource, Object]],
) -> AsyncIterator[DataHistory]:
    """
    Yield a history whose application has just been applied.

    Args:
        is_checked: whether the history checks the writes to CLAIM.
        has_names: whether the federation has a DNS zone, and so probes the Ingresses and LoadBalancers by itself.
        has_replicas: whether the sites run the controller of replicated volumes. Only `east` has the class.
        nodes: for a site, the number of its nodes SITE-1, SITE-2 and so on. Otherwise its one node has its name, and
            exists from the start in `east`, and in `west` if `warm`.
        every_claim: whether Pods write to all of their claims, and not only to CLAIM.
    """
    async with running_apiserver(home) as stack, contextlib.AsyncExitStack() as exits:
        bucket = stack.exits.enter_context(simulated_restic(home))
        stack.exits.enter_context(separate_clocks())
        for name in names:
            stack.members[name] = await stack.exits.enter_async_context(returning_member(name))
        stack.exits.enter_context(without_sockets(stack.members.values()))
        clients = {name: await exits.enter_async_context(ApiClient(stack.members[name].config)) for name in names}
        history = DataHistory(stack, random.Random(seed), clients, bucket)
        stack.exits.enter_context(simulated_network(bucket, history.sites, has_probes=has_probes, has_names=has_names))
        stack.exits.enter_context(history.commands.mortal_controller())
        for site in history.sites.values():
            site.nodes.has_replicas = has_replicas
            await exits.enter_async_context(site.running())
            site.member.put(STORAGE_CLASSES, copy_object(DEFAULT_CLASS))
            site.writes_every_claim = every_claim
            for number in range(nodes.get(site.name, 0)):
                site.nodes.add_node(f"{site.name}-{number + 1}")
            if site.name not in nodes and (site.name == "east" or (warm and site.name == "west")):
                site.nodes.add_node()
        if warm or has_replicas:
            history.kubelets = stack.exits.enter_context(
                replicating_kubelets(bucket, history.sites) if has_replicas else simulated_kubelets(Kubelets(bucket))
            )
            for member in stack.members.values():
                member.put(STORAGE_CLASSES, copy_object(CLASS))
        if north := history.sites.get("north"):
            north.nodes.publish_pool()
            north.publishes_pool = True
        await exits.enter_async_context(history.agent)
        if pulls:
            await history.agent.enter_async_context(stack.pulling(stack.members["north"], tunnel=True))
        for name in names[:2] if pulls else names:
            await join(stack.api, name, stack.members[name].config)
        await stack.api.patch(CLUSTERS, "west", {"spec": {"nodePools": [POOL]}})
        for number, name in enumerate(names if has_names else (), 1):
            stack.members[name].behaves.load_balancer = str(ip_network(ADDRESSES)[number])
            await stack.api.patch(CLUSTERS, name, {"metadata": {"annotations": {NETWORKS: ADDRESSES}}})
        await stack.start_manager("--multicluster-services=false", *[f"--dns-zone={ZONE}"] * has_names)
        await exits.enter_async_context(history.watching)
        await history.watch_placement()
        await exits.enter_async_context(background(history.run_sites() if is_checked else history.tick_sites()))
        history.manifests = list(manifests)
        await history.deploy()
        yield history


@contextlib.asynccontextmanager
async def running_application(
    home: Path, seed: int = 0, *, fencing: bool = False, **settings: Any
) -> AsyncIterator[DataHistory]:
    """Yield a history whose application runs in `east` and has a backup. See `starting_application`."""
    settings["manifests"] = settings.get("manifests") or application(fencing=fencing, warm=settings.get("warm", False))
    async with starting_application(home, seed, **settings) as history:
        bucket = history.bucket
        await until(lambda: any(map(_has_numbers, bucket.snapshots())) and history.has_backup(), "the first backup")
        await asyncio.sleep(2)
        yield history


def _has_numbers(snapshot) -> bool:
    return any(path.endswith(FILE) for path in snapshot.files)
