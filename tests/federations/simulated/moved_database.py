"""
A database that writes all the time, and commands that move it between two real control planes.

Simulated Nodes have no files, so each volume is a list of commits. tests/machines copies real files.
"""

import asyncio
import contextlib
import copy
import dataclasses
import math
from collections import defaultdict

import yaml

from cluster.api.resources import NAMESPACES, PODS, named
from cluster.backups.errors import BackupError
from cluster.backups.kinds import CLAIMS
from cluster.backups.volumes import ClaimSnapshot
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from federation.migration.cutover.operation import Operation
from federation.migration.cutover.record import Journal, Request
from federation.migration.cutover.site import Site
from federation.migration.cutover.transfer import Transfer
from tests.federations.simulated.stack import background
from tests.waiting import until

CLAIM = "data-db-0"
DATABASE = """
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: registry.test/db, volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: disks, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
_CLASS = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: disks}, provisioner: disks.test}"


async def apply(client, namespace, manifests):
    """Apply each object, once its kind is served."""
    site = Site("", namespace, lambda _: client)
    for obj in yaml.safe_load_all(manifests):
        resource = await until(lambda obj=obj: site.resource_of(obj), "the kind is served", ignore=(Exception,))
        obj["metadata"] |= {"namespace": namespace} if resource.namespaced else {}
        await client.apply(resource, obj, field_manager="test")


class Killed(BaseException):
    pass


class Commands:
    """Moves that can be killed. `members` has the clients, and `disk` returns the commits of a cluster's claim."""

    def __init__(self, federation, members, folder, namespace, disk):
        self.federation, self.members, self.folder, self.namespace = federation, members, folder, namespace
        self.disk, self.snapshots = disk, {}
        self.writer, self.lines = "", []
        self.is_full = False
        self._writes_left, self._last_line = math.inf, ""

    async def record(self):
        return await Journal(self.federation, self.namespace).read()

    def command(self, source, target, *, writes=math.inf, last_line="", **arguments):
        """Return a command that is killed after a number of writes, or when it prints a line."""
        self._writes_left, self._last_line = writes, last_line
        request = Request(source, target, self.namespace, **{"with_data": True, **arguments})
        members = {name: self._mortal(client) for name, client in self.members.items()}
        transfer = _ListTransfer(self.folder, sites=self)
        return Operation(self._mortal(self.federation), members.get, request, transfer, 10, self._print)

    def _print(self, line):
        self.lines.append(line)
        if self._last_line and line.startswith(self._last_line):
            raise Killed

    def count_write(self):
        self._writes_left -= 1
        if self._writes_left <= 0:
            raise Killed

    def _mortal(self, client: ApiClient):
        async def request(method, path, **arguments):
            response = await client.request(method, path, **arguments)
            if method != "GET" and "dryRun" not in (arguments.get("params") or {}):
                self.count_write()
            return response

        mortal = copy.copy(client)
        mortal.request = request
        return mortal


class Sites(Commands):
    def __init__(self, federation, members, folder, namespace):
        super().__init__(federation, members, folder, namespace, self._disk)
        self.disks, self.acknowledged = defaultdict(list), []
        self._claims = {name: Informer(client, CLAIMS, namespace=namespace) for name, client in members.items()}
        self._pods = {name: Informer(client, PODS, namespace=namespace) for name, client in members.items()}

    @contextlib.asynccontextmanager
    async def running(self):
        async with contextlib.AsyncExitStack() as stack:
            for client in self.members.values():
                await apply(client, "", _CLASS)
            for informer in (*self._claims.values(), *self._pods.values()):
                await stack.enter_async_context(background(informer.run()))
            await stack.enter_async_context(background(self._provision_and_write()))
            yield self

    async def install(self, client, manifests=DATABASE):
        await client.create(NAMESPACES, {"metadata": {"name": self.namespace}})
        await apply(client, self.namespace, manifests)
        await until(lambda: self.acknowledged, "the database writes")
        await asyncio.sleep(2)

    async def _provision_and_write(self):
        while True:
            await asyncio.sleep(0.1)
            for name, claims in self._claims.items():
                for claim in claims.list():
                    await self._provision(name, claim)
            pods = {name: informer.get(Key(self.namespace, "db-0")) for name, informer in self._pods.items()}
            running = [name for name, pod in pods.items() if pod and pod["status"].get("phase") == "Running"]
            assert len(running) < 2, "the database runs twice"
            self.writer = next(iter(running), "")
            if self.writer:
                self.acknowledged.append(len(self.acknowledged))
                self.disk(self.writer).append(self.acknowledged[-1])

    async def _provision(self, cluster, claim):
        metadata, spec = claim["metadata"], claim["spec"]
        if spec.get("volumeName") or metadata["uid"] in self.disks or spec.get("storageClassName") != "disks":
            return
        self.disks[metadata["uid"]] = []
        volume = {key: spec[key] for key in ("accessModes", "storageClassName", "volumeMode")}
        volume |= {"capacity": spec["resources"]["requests"], "hostPath": {"path": "/disk"}}
        volume["claimRef"] = {key: metadata[key] for key in ("name", "namespace", "uid")}
        body = {"metadata": {"name": metadata["uid"]}, "spec": volume}
        await self.members[cluster].create(named("persistentvolumes"), body)

    def _disk(self, cluster, claim=CLAIM):
        return self.disks[self._claims[cluster].get(Key(self.namespace, claim))["spec"]["volumeName"]]

    def claims(self, cluster):
        return {claim["metadata"]["name"]: claim for claim in self._claims[cluster].list()}

    async def check_runs_in(self, cluster):
        await until(lambda: self.writer == cluster, f"the database runs in {cluster}")
        await asyncio.sleep(3)
        assert (self.writer, self.disk(cluster)) == (cluster, self.acknowledged)
        assert await self.record() is None


@dataclasses.dataclass(frozen=True)
class _ListTransfer(Transfer):
    sites: Commands | None = None

    @contextlib.asynccontextmanager
    async def mount(self, site, record, *, writable=False):
        await asyncio.sleep(1)
        yield _ListVolumes(self.sites, {claim: self.sites.disk(site.name, claim) for claim in record.claims.copied})


@dataclasses.dataclass
class _ListVolumes:
    sites: Commands
    disks: dict[str, list[int]]

    async def claims_with_data(self):
        return [claim for claim, disk in self.disks.items() if disk]

    async def back_up(self, tags=(), live=True, verify=True):
        snapshots = {}
        for claim, disk in self.disks.items():
            snapshots[claim] = ClaimSnapshot(f"{len(self.sites.snapshots):064x}", len(disk), 1)
            self.sites.snapshots[snapshots[claim].id] = list(disk)
        return snapshots

    async def restore(self, snapshots):
        for claim, disk in self.disks.items():
            disk[:] = ["half written"]
            await asyncio.sleep(1)  # a running source writes meanwhile
            self.sites.count_write()
            if self.sites.is_full and not self.sites.writer:
                raise BackupError("no space left on device")
            disk[:] = self.sites.snapshots[snapshots[claim].id]
