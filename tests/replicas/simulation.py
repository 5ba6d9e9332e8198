"""One cluster in virtual time: the real controllers, scheduler and fencing, and stand-ins for disks and containers."""

import asyncio
import contextlib
import random
from collections import Counter
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from unittest import mock

from cluster.api.resources import CONFIG_MAPS, LEASES, NODE_LEASE_NAMESPACE, NODES, PODS, REPLICA_SETS, Resource
from cluster.api.storage import replicas, volume_problems
from cluster.api.storage.local_volumes import host_of_volume
from cluster.clock import monotonic, utc_now
from cluster.controller_manager.context import ManagerSettings
from cluster.controller_manager.manager import run_controllers
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.contents import is_retained
from cluster.data.kinds import CLAIMS
from cluster.host_reports.records import HOST_REPORT
from cluster.machinery.objects import (
    Key,
    Object,
    annotations_of,
    controller_of,
    has_condition,
    is_being_deleted,
    key_of,
    name_of,
)
from cluster.machinery.timestamps import format_micro_time
from cluster.scheduler import scheduler
from cluster.scheduler.cycle import Cycle
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.data_nodes import Nodes
from tests.federations.simulated.data_restic import Storage
from tests.replicas.disks import Directory
from tests.replicas.machines import Host, files_in_memory
from tests.replicas.network import API, LEADER, Client, Network, address_of
from tests.replicas.worlds import NAMESPACE, REPLICATED_CLASS, World, application, classes, neighbours

ELECTION_SECONDS, _RENEWAL_SECONDS, _HEARTBEAT_SECONDS = 17.0, 10.0, 10.0
_CONTROLLERS = "volume-replica,deployment,replicaset,statefulset,job,cronjob,node-lifecycle,taint-eviction,podgc"


class ControlPlane(Nodes):
    """The writes of people and of kubelets, the provisioner, and the deletion of objects without an owner."""

    def __init__(self, member: FakeMember, storage: Storage, network: Network) -> None:
        super().__init__(member, storage)
        self._network = network

    def reconcile(self) -> None:
        if self._is_behind:
            self._is_behind = False
            self._collect_garbage()
            self._protect_claims()
            self._bind_claims()

    def _collect_garbage(self) -> None:
        for kind in (REPLICA_SETS, PODS):
            for obj in self._member.objects(kind):
                if (owner := controller_of(obj)) and not self._exists(owner, key_of(obj).namespace):
                    self.delete(kind, obj)

    def report_heartbeat(self, name: str) -> None:
        spec = {"leaseDurationSeconds": 40, "renewTime": format_micro_time(utc_now())}
        self.create(LEASES, {"name": name, "namespace": NODE_LEASE_NAMESPACE}, spec=spec)
        if has_condition(self._member.get(NODES, name), "Ready", "Unknown"):
            self._set_ready(name, "True", "KubeletReady", "kubelet is posting ready status")

    def provision(self, claim: Object, node: str = "") -> bool:
        if not self._network.is_open(API, node) or not super().provision(claim, node):
            self._is_behind = True
            return False
        volume, storage_class = (
            self._member.get(VOLUMES, claim["spec"]["volumeName"]),
            claim["spec"]["storageClassName"],
        )
        self._network.hosts[node].disk.directories[name_of(volume)] = Directory()
        self.change(VOLUMES, volume, "spec", storageClassName=storage_class)
        if storage_class == REPLICATED_CLASS:
            self.change(VOLUMES, volume, "metadata", labels={replicas.REPLICATED: "true"})
        return True

    def set_cpus(self, name: str, cpus: int) -> None:
        node = self._member.get(NODES, name)
        self.change(NODES, node, "status", allocatable=node["status"]["allocatable"] | {"cpu": str(cpus)})

    def report_shutdown(self, name: str) -> None:
        self._set_ready(name, "False", "KubeletNotReady", "node is shutting down")

    def report_runtime(self, name: str, *, is_up: bool) -> None:
        self._set_ready(name, str(is_up), "KubeletReady" if is_up else "KubeletNotReady", "container runtime")

    def report_disk(self, host: Host) -> None:
        node = self._member.get(NODES, host.name)
        failure = volume_problems.VolumeProblem(volume_problems.Reason.DISK_FAILING, "its Btrfs image is read-only")
        report = volume_problems.annotation_for([failure] * host.disk.is_read_only, node["status"])
        annotations = annotations_of(node) | {volume_problems.ANNOTATION: report}
        self.change(NODES, node, "metadata", annotations={name: text for name, text in annotations.items() if text})

    def report_boot(self, host: Host) -> None:
        status = {"nodeInfo": {"bootID": host.boot_id}, "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}}
        status["addresses"] = [{"type": "InternalIP", "address": address_of(host.name)}]
        self.change(NODES, self._member.get(NODES, host.name), "status", **status)
        node = self._member.get(NODES, host.name)
        self.change(NODES, node, "metadata", annotations=annotations_of(node) | {HOST_REPORT: "{}"})
        self._set_ready(host.name, "True", "KubeletReady", "kubelet is posting ready status")


class Simulation:
    def __init__(self, world: World, folder: Path) -> None:
        behaves = Peculiarities(ready=False, validates=False, server_side_apply=False, ends_gracefully=lambda _: True)
        self.world, self.member, self._storage = world, FakeMember("cluster", behaves), Storage(folder)
        self.store, self.masters = self.member.api.store, world.names[: world.masters]
        self.network = Network(self.member, lambda: self.has_api, random.Random(world.seed))
        self.plane, self.hosts = ControlPlane(self.member, self._storage, self.network), self.network.hosts
        self.faults = Counter[tuple[str, str]]()
        """By kind and place. Several events can have the same effect."""
        self.leader, self._leading = self.masters[0], None
        self.deleted_volumes: dict[str, str] = {}
        """With the nodes on which the provisioner has yet to delete them."""
        self.has_api, self._elected_at, self._api_seen = True, 0.0, 0.0
        self._registered: dict[str, str] = {}
        self._heartbeats: dict[str, float] = {}
        self.tasks: asyncio.TaskGroup

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        chance = random.Random(self.world.seed)
        with (
            self.network.installed(),
            files_in_memory(),
            mock.patch.object(scheduler, "Cycle", partial(Cycle, rng=chance)),
            mock.patch.object(random, "choices", chance.choices),  # generated names
        ):
            async with asyncio.TaskGroup() as self.tasks:
                for name in self.world.names:
                    self.hosts[name] = Host(name, self.member, self._storage, Client(self.network, name))
                self.follow_faults()
                for kind, name, fields in classes(self.world):
                    self.plane.create(kind, {"name": name}, **fields)
                for kind, name, spec in neighbours(self.world):
                    self.plane.create(kind, {"name": name, "namespace": NAMESPACE, "labels": {"rival": ""}}, spec=spec)
                for each in application(self.world.shape, self.world.rule):
                    self.create(*each)
                yield
                failed = [task for task in self.network.late if task.done()]
                for task in asyncio.all_tasks() - {asyncio.current_task()}:
                    task.cancel()
        for task in failed:
            task.result()

    @property
    def has_leader(self) -> bool:
        return self.has_api and self._leading is not None

    def create(self, kind: Resource, name: str, spec: Object) -> None:
        if self.store.get(kind, Key(NAMESPACE, name)) is None:
            self.plane.create(kind, {"name": name, "namespace": NAMESPACE}, spec=spec)

    def workloads(self) -> list[tuple[Resource, Object]]:
        """Return the application's."""
        kinds = ((kind, name) for kind, name, _ in application(self.world.shape) if kind is not CLAIMS)
        return [(kind, self.member.get(kind, name, NAMESPACE)) for kind, name in kinds]

    def change_templates(self, **fields: object) -> None:
        """Set fields of the application's Pod specs, which begins a rollout."""
        for kind, workload in self.workloads():
            spec = workload["spec"]["jobTemplate"]["spec"] if "jobTemplate" in workload["spec"] else workload["spec"]
            spec["template"]["spec"] |= fields
            self.member.put(kind, workload)

    def records(self) -> dict[str, replicas.Record]:
        return replicas.records_in(self.member.get(CONFIG_MAPS, replicas.NAME, replicas.NAMESPACE))

    def claims(self) -> list[Object]:
        """Return the application's."""
        claims = (each for each in self.member.objects(CLAIMS) if each["spec"]["storageClassName"] == REPLICATED_CLASS)
        return [claim for claim in claims if not is_retained(claim) and not is_being_deleted(claim)]

    def files(self, claim: Object) -> tuple[int, ...]:
        volume = self.member.get(VOLUMES, claim["spec"]["volumeName"])
        return self.hosts[host_of_volume(volume)].disk.directories.get(name_of(volume), Directory()).files

    def follow_faults(self) -> None:
        for name, host in self.hosts.items():
            if host.has_power and self.faults["power", name]:
                host.switch_off()
                host.is_shutting_down = False
            host.has_power, host.disk.is_full = not self.faults["power", name], bool(self.faults["full", name])
            host.has_kubelet, host.has_guard = not self.faults["kubelet", name], not self.faults["guard", name]
            host.disk.is_old, host.disk.is_read_only = bool(self.faults["old", name]), bool(self.faults["disk", name])
            host.follow_switches(self.tasks)
        has_quorum = 2 * sum(self.hosts[name].has_power for name in self.masters) > len(self.masters)
        self.has_api = has_quorum and not self.faults["outage", API]
        if not self.hosts[self.leader].has_power:
            self.end_leader(ELECTION_SECONDS)

    def end_leader(self, seconds: float) -> None:
        """The next one begins after this time."""
        if self._leading is not None:
            self._leading.cancel()
            self._leading, self._elected_at = None, monotonic() + seconds

    def tick(self) -> None:
        """Run for a second."""
        has_api = {name: self.network.is_open(name, API) for name in self.hosts}
        reporting = [name for name, host in self.hosts.items() if has_api[name] and host.has_power and host.has_kubelet]
        self._storage.silent_nodes = self.hosts.keys() - reporting
        for name in reporting:
            self._register(self.hosts[name])
            if monotonic() >= self._heartbeats.get(name, 0.0):
                self._heartbeats[name] = monotonic() + _HEARTBEAT_SECONDS
                self.plane.report_heartbeat(name)
            if ("disk", name) in self.faults:
                self.plane.report_disk(self.hosts[name])
        if self.has_api:
            self._reconcile()
        elif monotonic() > self._api_seen + _RENEWAL_SECONDS:
            self.end_leader(0.0)
        for name, host in self.hosts.items():
            if host.has_power:
                host.tick(has_api=has_api[name])

    def _reconcile(self) -> None:
        volumes, self._api_seen = self.store.objects(VOLUMES), monotonic()
        self.plane.reconcile()
        for stored in volumes:
            if self.store.get(VOLUMES, stored.key) is None:
                self.deleted_volumes[stored.key.name] = host_of_volume(stored.decode(VOLUMES))
        for volume, node in list(self.deleted_volumes.items()):
            if self.network.is_open(API, node):
                self.hosts[self.deleted_volumes.pop(volume)].disk.directories.pop(volume, None)
        if self._leading is None and monotonic() >= self._elected_at:
            self.leader = next(name for name in self.masters if self.hosts[name].has_power)
            self._leading = self.tasks.create_task(self._lead())

    def _register(self, host: Host) -> None:
        if self.store.get(NODES, Key("", host.name)) is None:
            self.plane.add_node(host.name, **self.world.labels_of(host.name))
            self.plane.set_cpus(host.name, self.world.cpus_of(host.name))
        elif self._registered.get(host.name) == host.boot_id:
            return
        self._registered[host.name] = host.boot_id
        self.plane.report_boot(host)

    def restore(self, snapshot: dict[Resource, list[Object]]) -> None:
        """Replace the objects of these kinds. As in a restore of etcd, the versions continue above the earlier ones."""
        self.network.restores, self._registered = self.network.restores + 1, {}
        self.end_leader(0.0)
        for kind, objects in snapshot.items():
            for key in {stored.key for stored in self.store.objects(kind)} - set(map(key_of, objects)):
                self.store.remove(kind, key)
            for obj in objects:
                self.store.put(kind, obj)

    async def _lead(self) -> None:
        client = Client(self.network, LEADER)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(run_controllers(client, ManagerSettings(), wanted=_CONTROLLERS, own_accounts=False))
            await scheduler.Scheduler(client).run()
