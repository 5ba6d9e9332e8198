"""A machine of a site: the processes of its Pods, and the real fencing of a kubelet and a lease guard."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

from cluster.api.quota import is_terminal
from cluster.api.resources import PODS
from cluster.api.storage.local_volumes import MOUNT_COPY, Role
from cluster.client.rest import ApiClient
from cluster.data.applications.workloads import mounted_claims
from cluster.data.kinds import CLAIMS
from cluster.data.leases.lease_guard import LeaseGuard
from cluster.data.leases.node import NodeFences
from cluster.machinery.objects import Object, annotations_of, key_of
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.data_objects import StoreUser, conditions_with, is_deleted
from tests.federations.simulated.data_restic import Storage

JOB_SECONDS = 4
PRIMARY_SITE = "PRIMARY_SITE"
"""In any other site than this variable names, a process copies that site's files instead of writing."""


@dataclass
class Process:
    pod: Object
    folders: dict[str, Path]
    """By claim."""
    seconds: int = 0
    is_ready: bool = True
    is_frozen: bool = False

    def __post_init__(self) -> None:
        variables = self.pod["spec"]["containers"][0].get("env", ())
        self.primary = next((entry["value"] for entry in variables if entry["name"] == PRIMARY_SITE), "")

    @property
    def is_job(self) -> bool:
        return any(owner["kind"] == "Job" for owner in self.pod["metadata"].get("ownerReferences") or ())


class Machine(StoreUser):
    """It knows only what it last heard from its API server."""

    has_guard = True

    def __init__(self, name: str, member: FakeMember, storage: Storage) -> None:
        super().__init__(member)
        self.name, self._storage = name, storage
        self.has_power = self.is_connected = self.has_peers = True
        """`is_connected` is about the route to its API server, and `has_peers` about those to the other nodes."""
        self._has_kubelet = self.has_runtime = True
        """Without a runtime, the processes continue, but none starts, and none ends unless it is killed."""
        self._kubelet_changed = asyncio.Event()
        self.processes: dict[str, Process] = {}
        """By the UID of the Pod."""
        self._pods: dict[str, Object] = {}
        self._folders: dict[str, dict[str, Path]] = {}
        self._listed: object = None
        self._reported: dict[str, tuple] = {}
        self._finished: set[str] = set()
        self._fences: NodeFences | None = None
        self._boots = 0

    @property
    def has_kubelet(self) -> bool:
        """Without a kubelet, the processes continue, but the node sends no reports and no heartbeats."""
        return self._has_kubelet

    @has_kubelet.setter
    def has_kubelet(self, is_running: bool) -> None:
        self._has_kubelet = is_running
        self._kubelet_changed.set()
        silent = self._storage.silent_nodes
        (silent.discard if is_running and self.has_power and self.is_connected else silent.add)(self.name)

    @property
    def fences(self) -> NodeFences | None:
        """None unless the kubelet runs."""
        return self._fences if self.has_power and self.has_kubelet else None

    def uses(self, volume: str) -> bool:
        return any(volume in self._volumes_of(process.pod) for process in self.processes.values())

    def _volumes_of(self, pod: Object) -> list[str]:
        """Return those whose files the Pod mounts, and not only a copy."""
        copied = annotations_of(pod).get(MOUNT_COPY, "").partition("/")[0].split(",")
        return [folder.name for claim, folder in self._folders[pod["metadata"]["uid"]].items() if claim not in copied]

    def switch_off(self) -> None:
        self.processes, self._pods, self._listed, self._boots = {}, {}, None, self._boots + 1

    def forget(self, pod: Object) -> None:
        """Kill the Pod's process for good."""
        for known in (self.processes, self._pods):
            known.pop(pod["metadata"]["uid"], None)

    def tick(self, *, has_api: bool) -> list[Process]:
        """Run for a second, and return the processes that have started."""
        if not self.has_kubelet:
            self._storage.silent_nodes.add(self.name)
        if not (self.has_kubelet and self.has_runtime):
            return []
        if has_api and (listed := self._store.objects(PODS)) is not self._listed:
            self._listed = listed
            self._read_pods()
        started = self._run_pods()
        for uid, pod in self._pods.items() if has_api else ():
            self._report(uid, pod)
        return started

    def _read_pods(self) -> None:
        pods = (pod for pod in self._member.objects(PODS) if pod["spec"].get("nodeName") == self.name)
        self._pods, self._reported = {pod["metadata"]["uid"]: pod for pod in pods}, {}
        for uid, pod in list(self._pods.items()):
            if uid not in self._folders:
                names = mounted_claims(pod).values()
                claims = {name: self._member.get(CLAIMS, name, key_of(pod).namespace) for name in names}
                if not all(claim["spec"].get("volumeName") for claim in claims.values()):
                    del self._pods[uid]  # a Pod with a nodeName can arrive before its claim is bound
                    continue
                own = {name: self._storage.directory(claims[name]["spec"]["volumeName"], self.name) for name in names}
                self._folders[uid] = {name: self._storage.volume(directory) for name, directory in own.items()}

    def _run_pods(self) -> list[Process]:
        for uid, process in self.processes.items():
            process.seconds += not process.is_frozen
            if process.seconds >= JOB_SECONDS and process.is_job:
                self._finished.add(uid)
        wanted = [uid for uid, pod in self._pods.items() if not (is_deleted(pod) or is_terminal(pod))]
        wanted = [uid for uid in wanted if uid not in self._finished]
        self.processes = {uid: self.processes[uid] for uid in wanted if uid in self.processes}
        started = {
            uid: Process(self._pods[uid], self._folders[uid])
            for uid in wanted
            if uid not in self.processes and not self._refusal(self._pods[uid])
        }
        self.processes |= started
        return list(started.values())

    def _refusal(self, pod: Object) -> str:
        for volume in self._storage.roles.keys() & self._volumes_of(pod):
            if self._storage.roles[volume].get(self.name) != (Role.ACTIVE, ""):
                return f"cannot mount volume {volume}"
        return self._fences.refusal(pod) if self._fences and self._fences.synced.is_set() else "the kubelet is starting"

    def _report(self, uid: str, pod: Object) -> None:
        process = self.processes.get(uid)
        is_ready = bool(process and process.is_ready and (process.seconds or not process.primary))
        is_ready = is_ready and not self.processes[uid].is_frozen
        if self._reported.get(uid) == (state := (bool(process), is_ready, uid in self._finished)):
            return
        self._reported[uid] = state
        if is_deleted(pod):
            self.delete(PODS, pod, force=True)
        elif not is_terminal(pod):
            phase = "Running" if process else pod["status"].get("phase", "Pending")
            details: Object = {"running": {}}
            if uid in self._finished:
                phase, details = "Succeeded", {"terminated": {"exitCode": 0, "reason": "Completed"}}
            elif not process:
                details = {"waiting": {"reason": "Fenced", "message": self._refusal(pod)}}
            statuses = [
                {"name": container["name"], "ready": is_ready, "state": details, "restartCount": 0}
                for container in pod["spec"]["containers"]
            ]
            conditions = conditions_with(pod, "Ready", is_ready)
            self.change(PODS, pod, "status", phase=phase, conditions=conditions, containerStatuses=statuses)

    async def enforce_fences(self, client: ApiClient) -> None:
        """Run the machine's kubelet and its lease guard until cancelled."""
        own, guards = (self._storage.folder / f"{self.name}-{name}.json" for name in ("fences", "lease-guard"))
        async with asyncio.TaskGroup() as tasks:
            if self.has_guard:
                tasks.create_task(LeaseGuard(client, guards, own, processes=self, boot_id=str(self._boots)).run())
            while True:
                self._kubelet_changed.clear()
                kubelet = tasks.create_task(self._run_kubelet(client, own, guards)) if self.has_kubelet else None
                await self._kubelet_changed.wait()
                if kubelet:
                    kubelet.cancel()
                    await asyncio.wait([kubelet])

    async def _run_kubelet(self, client: ApiClient, own_file: Path, guard_file: Path) -> None:
        self._fences = fences = NodeFences(
            client,
            self.name,
            own_file,
            guard_file,
            pods=lambda: list(self._pods.values()),
            processes=self,
            is_ready=lambda: self.has_runtime,
            boot_id=str(self._boots),
        )
        try:
            await fences.run()
        finally:
            if self._fences is fences:  # the next kubelet may have started already
                self._fences = None

    # The cgroups of the Pods.

    def count(self, uid: str) -> int:
        return 2 * (uid in self.processes)

    def freeze(self, uid: str) -> None:
        self.processes[uid].is_frozen = True

    def thaw(self, uid: str) -> None:
        if uid in self.processes:
            self.processes[uid].is_frozen = False

    def kill(self, uid: str) -> None:
        self.processes.pop(uid, None)
