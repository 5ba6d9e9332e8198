"""A node: its disk, the processes of its Pods, and the real fencing of its kubelet and its lease guard."""

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import msgspec

from cluster.api.quota import is_terminal
from cluster.api.resources import PODS
from cluster.api.storage.local_volumes import Role
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases import node_leases, promise_times
from cluster.data.leases.lease import Lease
from cluster.data.leases.lease_guard import LeaseGuard
from cluster.data.leases.node import NodeFences
from cluster.data.leases.node_leases import Saved
from cluster.kubelet.pods import last_writes
from cluster.machinery.objects import Object, is_being_deleted, key_of
from cluster.machinery.status_errors import ApiError
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.data_machines import Machine, Process
from tests.federations.simulated.data_restic import Storage
from tests.replicas.disks import Disk


@contextlib.contextmanager
def files_in_memory() -> Iterator[None]:
    """Keep the files in which the kubelets and the guards save their leases off the disk, for which they would wait."""
    files: dict[Path, bytes] = {}

    def read(path: Path) -> Saved | None:
        return msgspec.json.decode(files[path], type=Saved) if path in files else None

    def write(path: Path, data: bytes, **_: object) -> None:
        files[path] = data

    with (
        mock.patch.multiple(node_leases, _read=read, write_atomically=write),
        mock.patch.multiple(promise_times, _read=lambda path: msgspec.json.decode(files.get(path, "{}")), _save=write),
    ):
        yield


def volumes_of(process: Process) -> Iterator[str]:
    return (folder.name for folder in process.folders.values())


class Host(Machine):
    """Call `follow_switches` after a change of `has_power`, `has_kubelet` or `has_guard`."""

    def __init__(self, name: str, member: FakeMember, storage: Storage, client: ApiClient) -> None:
        super().__init__(name, member, storage)
        self._client, self.programs = client, dict[str, asyncio.Task]()
        self.disk = Disk(lambda volume: any(volume in volumes_of(each) for each in self.processes.values()))
        self.is_shutting_down = False
        self.waiting_reason = ""
        """With one, such as ErrImageNeverPull, no container starts."""
        self._endings: dict[str, asyncio.Task] = {}
        self._tasks: asyncio.TaskGroup

    @property
    def boot_id(self) -> str:
        return f"boot-{self._boots}"

    @property
    def fences(self) -> NodeFences | None:
        """None unless the kubelet runs."""
        return self._fences if self.has_power and self.has_kubelet else None

    @property
    def leases(self) -> list[Lease]:
        """Those that the kubelet has last saved."""
        saved = node_leases._read(self._storage.folder / f"{self.name}-fences.json")
        return saved.leases if saved else []

    def follow_switches(self, tasks: asyncio.TaskGroup) -> None:
        self._tasks = tasks
        while self._endings and not (self.has_power and self.has_kubelet):
            self._endings.popitem()[1].cancel()
            self._reported = {}
        own, guards = (self._storage.folder / f"{self.name}-{name}.json" for name in ("fences", "lease-guard"))
        starts = {
            "kubelet": lambda: self._run_kubelet(self._client, own, guards),
            "guard": lambda: LeaseGuard(self._client, guards, own, processes=self, boot_id=str(self._boots)).run(),
        }
        for name, is_wanted in (("kubelet", self.has_kubelet), ("guard", self.has_guard)):
            if self.has_power and is_wanted and name not in self.programs:
                self.programs[name] = tasks.create_task(starts[name]())
            elif not (self.has_power and is_wanted) and name in self.programs:
                self.programs.pop(name).cancel()

    def _report(self, uid: str, pod: Object) -> None:
        if self.waiting_reason and not (uid in self.processes or is_being_deleted(pod)):
            statuses = [{"name": "db", "state": {"waiting": {"reason": self.waiting_reason}}}]
            self.change(PODS, pod, "status", containerStatuses=statuses)
        elif not is_being_deleted(pod):
            super()._report(uid, pod)
        elif uid not in self._endings or self._endings[uid].done():  # a restored etcd brings a deleted Pod back
            if not is_terminal(pod):
                self.change(PODS, pod, "status", phase="Succeeded")
            self._endings[uid] = self._tasks.create_task(self._confirm_deletion(pod))

    async def _confirm_deletion(self, pod: Object) -> None:
        ended, (namespace, name) = monotonic(), key_of(pod)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": (uid := pod["metadata"]["uid"])}}
        while uid in self._pods:
            with contextlib.suppress(ApiError):
                if not await last_writes.must_stay(self._client, pod, monotonic() - ended):
                    await self._client.delete(PODS, name, namespace=namespace, options=options)
            await asyncio.sleep(last_writes.POLL_SECONDS)

    def _refusal(self, pod: Object) -> str:
        if self.waiting_reason:
            return self.waiting_reason
        if self.is_shutting_down:
            return "the node is shutting down"
        for folder in self._folders[pod["metadata"]["uid"]].values():
            if (directory := self.disk.directories.get(folder.name)) is None or directory.role is not Role.ACTIVE:
                return f"cannot mount volume {folder.name}"
        return super()._refusal(pod)
