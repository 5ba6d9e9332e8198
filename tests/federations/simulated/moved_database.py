"""
A database that writes all the time, and commands that move it between two real control planes.

The volumes are directories, which the stand-in for restic copies. tests/machines runs restic itself.
"""

import asyncio
import contextlib
import copy
import dataclasses
import itertools
import math
import secrets
from unittest import mock

import yaml

from cluster.api.resources import NAMESPACES, PODS, named
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.data.kinds import CLAIMS, DEFINITIONS, definitions
from cluster.machinery.objects import Key
from federation.api.records.move_request import Request, Settings
from federation.api.resources import CLUSTERS
from federation.applications.members.site import Site
from federation.applications.operations.context import Superseded
from federation.applications.operations.moves import steps
from federation.applications.operations.moves.command import Command
from federation.applications.operations.moves.state import MoveState
from federation.controllers.member_sync import deletion_brake
from federation.migration.promote import Promoter
from tests.federations.simulated.data_restic import simulated_restic
from tests.federations.simulated.stack import background, own_task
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
SETS = named("statefulsets.apps")
OTHER = {"east": "west", "west": "east"}
POLICY = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: in-east}
spec:
  resourceSelectors: [{apiVersion: apps/v1, kind: StatefulSet}, {apiVersion: v1, kind: Service}]
  placement: {clusterAffinity: {clusterNames: [east]}}
---"""
WITH_STANDBY = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: with-standby}
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: StatefulSet}
  - {apiVersion: v1, kind: Service}
  - {apiVersion: backup.hanse.io/v1alpha1, kind: BackupSchedule}
  placement:
    clusterAffinities: [{affinityName: first, clusterNames: [east]}, {affinityName: standby, clusterNames: [west]}]
  failover: {data: {backupSchedule: db}}
---
apiVersion: backup.hanse.io/v1alpha1
kind: BackupSchedule
metadata: {name: db}
spec: {schedule: "@daily", suspend: true, repository: {url: "s3:http://127.0.0.1/backups", secretName: repository}}
---"""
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
    """
    Moves whose controller can be killed together with the command, so that it cleans up nothing.

    The next leader begins when a command follows the move again, or with `elect`. `members` has the clients.
    """

    has_tunnels = False
    """The simulated agent of a member in pull mode opens none, so the controller uses `members`."""

    def __init__(self, federation, members, folder, namespace):
        self.federation, self.members, self.folder, self.namespace = federation, members, folder, namespace
        self.lines, self.at_line = [], {}
        """`at_line` has a coroutine function for the beginning of a line, which runs once before the move resumes."""
        self._writes_left, self._last_line, self._term = math.inf, "", 0
        self._has_leader, self._is_killed = asyncio.Event(), asyncio.Event()
        self.elect()

    def mortal_controller(self):
        """Return the context in which the controller manager's moves can be killed."""
        return mock.patch.object(steps, "MoveState", self._mortal_state)

    def elect(self):
        self._is_killed.clear()
        self._has_leader.set()

    async def unfinished(self):
        return await self._command(Request("", "", self.namespace))._unfinished()

    def command(self, source, target, *, writes=math.inf, last_line="", repository=None, seconds=10, **arguments):
        """Return a command that is killed after a number of the controller's writes, or when that reports a line."""
        self._writes_left, self._last_line = writes, last_line
        request = Request(source, target, self.namespace, **{"with_data": True, **arguments})
        return self._command(request, repository, seconds)

    def _command(self, request, repository=None, seconds=10):
        commands = self

        class Mortal(Command):
            async def _follow(self, *arguments):
                commands.elect()
                following = asyncio.ensure_future(Command._follow(self, *arguments))
                async with background(commands._is_killed.wait()) as killed:
                    await asyncio.wait([following, killed], return_when=asyncio.FIRST_COMPLETED)
                if following.cancel():
                    raise Killed
                return following.result()

        settings = Settings(timeout_seconds=seconds)
        return Mortal(self.federation, self.members.get, request, settings, repository, self.lines.append)

    def _kill(self):
        self._term, self._writes_left, self._last_line = self._term + 1, math.inf, ""
        self._has_leader.clear()
        self._is_killed.set()
        raise Superseded

    def _mortal_state(self, context):
        commands, term = self, self._term
        member = context.member if self.has_tunnels else self.members.get

        class State(MoveState):
            async def report(self, *lines):
                await super().report(*lines)
                for beginning in [text for text in commands.at_line if lines and lines[0].startswith(text)]:
                    await commands.at_line.pop(beginning)()
                if commands._last_line and any(line.startswith(commands._last_line) for line in lines):
                    commands._kill()

        context.federation = self._mortal(context.federation, term)
        context.member = lambda name: self._mortal(member(name), term)
        context.environment = dataclasses.replace(context.environment, directory=self.folder)
        return State(context)

    def _mortal(self, client: ApiClient, term):
        async def request(method, path, **arguments):
            if term != self._term:
                raise Superseded
            await self._has_leader.wait()
            response = await client.request(method, path, **arguments)
            is_renewal = b"/spec/renewTime" in (arguments.get("body") or b"")
            is_question = "dryRun" in (arguments.get("params") or {}) or path.endswith("reviews")
            is_temporary = "/rolebindings" in path and b"restore-" in (arguments.get("body") or path.encode())
            if method != "GET" and not (is_question or is_renewal or is_temporary):
                self._writes_left -= 1
                if self._writes_left <= 0:
                    self._kill()
            return response

        mortal = copy.copy(client)
        mortal.request = request
        return mortal


class Sites(Commands):
    has_tunnels = True

    def __init__(self, federation, members, folder, namespace):
        super().__init__(federation, members, folder / "moves", namespace)
        self.writer, self.acknowledged, self._provisioned = "", [], set()
        self.may_run_twice = False
        self._claims = {name: Informer(client, CLAIMS, namespace=namespace) for name, client in members.items()}
        self._pods = {name: Informer(client, PODS, namespace=namespace) for name, client in members.items()}

    @contextlib.asynccontextmanager
    async def running(self):
        async with contextlib.AsyncExitStack() as stack:
            self.storage = stack.enter_context(simulated_restic(self.folder.parent))
            stack.enter_context(self.mortal_controller())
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
            assert len(running) < 2 or self.may_run_twice, "the database runs twice"
            self.writer = running[-1] if running else ""
            if self.writer:
                self.acknowledged.append(len(self.acknowledged))
                with self._file(self.writer, CLAIM).open("a") as file:
                    print(self.acknowledged[-1], file=file)

    async def _provision(self, cluster, claim):
        metadata, spec = claim["metadata"], claim["spec"]
        if spec.get("volumeName") or metadata["uid"] in self._provisioned or spec.get("storageClassName") != "disks":
            return
        self._provisioned.add(metadata["uid"])
        volume = {key: spec[key] for key in ("accessModes", "storageClassName", "volumeMode")}
        volume |= {"capacity": spec["resources"]["requests"], "hostPath": {"path": "/disk"}}
        volume["claimRef"] = {key: metadata[key] for key in ("name", "namespace", "uid")}
        body = {"metadata": {"name": metadata["uid"]}, "spec": volume}
        await self.members[cluster].create(named("persistentvolumes"), body)

    def _file(self, cluster, claim):
        volume = self._claims[cluster].get(Key(self.namespace, claim))["spec"]["volumeName"]
        return self.storage.volume(volume) / "commits"

    def disk(self, cluster, claim=CLAIM):
        return list(map(int, self._file(cluster, claim).read_text().split()))

    def claims(self, cluster):
        return {claim["metadata"]["name"]: claim for claim in self._claims[cluster].list()}

    async def check_runs_in(self, cluster):
        await until(lambda: self.writer == cluster, f"the database runs in {cluster}")
        await asyncio.sleep(3)
        assert (self.writer, self.disk(cluster)) == (cluster, self.acknowledged)
        assert await self.unfinished() is None


@contextlib.asynccontextmanager
async def running_sites(two_members, folder):
    members = {"east": two_members.east.client, "west": two_members.west.client}
    namespace = f"shop-{secrets.token_hex(3)}"
    async with own_task(Sites(two_members.api.client, members, folder, namespace).running()) as running:
        await confirm_deletions(running, "yes")  # together, these moves exceed the limit
        yield running
        await confirm_deletions(running, None)
        print(*running.lines[-30:], sep="\n")


async def confirm_deletions(sites, value):
    for name in OTHER:
        await sites.federation.patch(CLUSTERS, name, {"metadata": {"annotations": {deletion_brake.CONFIRM: value}}})


async def install(sites, how):
    """Start the database in east, and return the arguments that move it."""
    if how == "with standby":
        for client, definition in itertools.product(sites.members.values(), definitions()):
            await client.apply(DEFINITIONS, definition, field_manager="test")
        await asyncio.sleep(60)  # the federation discovers the members' kinds periodically
        # A new application would wait until a member has searched the repository for its backups.
        await sites.install(sites.federation, POLICY.replace("in-east", "with-standby") + DATABASE)
        await apply(sites.federation, sites.namespace, WITH_STANDBY.removesuffix("---"))
        await asyncio.sleep(5)
    elif how.startswith("federated"):
        await sites.install(sites.federation, POLICY + DATABASE)
    else:
        await sites.install(sites.members["east"])
    if how == "promoted":
        promoter = Promoter(sites.federation, "east", sites.members["east"])
        await promoter.execute(await promoter.plan([(SETS, "db")], sites.namespace), 30)
    return {} if how.endswith("namespace") else {"objects": ("statefulsets.apps/db",)}
