"""Write pod statuses to the apiserver: only the latest per pod, a few concurrently, with retries."""

import asyncio
import logging
import weakref
from collections.abc import Callable
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.resources.resize_status import RESIZE_CONDITIONS
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound

log = logging.getLogger(__name__)

WRITERS = 4
RETRY_SECONDS = 2.0


OWNED_CONDITIONS = frozenset({"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady"})


@dataclass(slots=True)
class _DesiredStatus:
    pod: Object
    status: Object


@dataclass(slots=True)
class _SentStatus:
    status: Object
    version: int = 0
    """The Pod's resourceVersion after this write; 0 until the API responds."""


def status_patch(pod: Object, status: Object) -> Object:
    """
    Build a strategic merge patch that sets the status and fails if the pod's UID has changed.

    Addresses and conditions merge by key, so removed addresses and cleared reasons must be patched explicitly.
    """
    body = dict(status)
    old = pod.get("status") or {}
    if body.get("conditions"):
        reported = {c["type"] for c in body["conditions"]}
        body["conditions"] = [{"reason": None, "message": None, **condition} for condition in body["conditions"]]
        body["conditions"] += [{"$patch": "delete", "type": t} for t in RESIZE_CONDITIONS if t not in reported]
    for field in ("podIPs", "hostIPs"):
        if old.get(field) and body.get(field) is not None and old[field] != body[field]:
            body[field] = [{"$patch": "replace"}, *body[field]]
    return {"metadata": {"uid": uid_of(pod)}, "status": body}


class StatusWriter:
    def __init__(self, client: ApiClient | None, object_in_api: Callable[[Object], Object | None]) -> None:
        """
        With `client` None (static pods only), nothing is written.

        `object_in_api` returns the API object for a pod: for a static pod its mirror, or None if there is none yet.
        """
        self._client, self._object_in_api = client, object_in_api
        self._wanted: dict[str, _DesiredStatus] = {}
        self._queue: asyncio.Queue[str] = asyncio.Queue()
        self._sent: dict[str, _SentStatus] = {}
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        """One lock per pod UID, because concurrent writes could arrive in either order."""

    def put(self, pod: Object, status: Object) -> None:
        uid = uid_of(pod)
        if (
            self._client is None
            or self._has_sent(uid, status)
            or (uid not in self._sent and uid not in self._wanted and _fields_match(pod.get("status"), status))
        ):
            self._wanted.pop(uid, None)
            return
        self._set_desired_status(uid, pod, status)

    def seen(self, pod: Object) -> None:
        """
        Handle a Pod update, and write the status again if another component has overwritten it.

        Pods of a temporarily unreachable node are marked not ready, and only the kubelet reverts that.
        """
        uid = uid_of(pod)
        sent = self._sent.get(uid)
        if sent is None or not sent.version or uid in self._wanted:
            return
        if _version(pod) > sent.version and not _same_owned_fields(pod.get("status"), sent.status):
            self._set_desired_status(uid, pod, sent.status)

    def _has_sent(self, uid: str, status: Object) -> bool:
        sent = self._sent.get(uid)
        return sent is not None and sent.status == status

    def _set_desired_status(self, uid: str, pod: Object, status: Object) -> None:
        fresh = uid not in self._wanted
        self._wanted[uid] = _DesiredStatus(pod, status)
        if fresh:
            self._queue.put_nowait(uid)

    def forget(self, uid: str) -> None:
        self._sent.pop(uid, None)
        self._wanted.pop(uid, None)

    async def write_now(self, pod: Object, status: Object) -> None:
        """Write a pod's final status immediately. Raises ApiError."""
        uid = uid_of(pod)
        async with self._lock_for(uid):
            self._wanted.pop(uid, None)
            if self._client is not None and not self._has_sent(uid, status):
                await self._write(pod, status)
        self._requeue(uid)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for number in range(WRITERS):
                group.create_task(self._serve(), name=f"pod status {number}")

    async def _serve(self) -> None:
        while True:
            uid = await self._queue.get()
            turn = self._lock_for(uid)
            if turn.locked():
                continue  # the current writer requeues the pod when it finishes
            async with turn:
                is_written = await self._write_wanted(uid)
            if not is_written:
                await asyncio.sleep(RETRY_SECONDS)
            self._requeue(uid)

    def _lock_for(self, uid: str) -> asyncio.Lock:
        return self._locks.setdefault(uid, asyncio.Lock())

    def _requeue(self, uid: str) -> None:
        """Requeue the pod if a new status arrived while its lock was held."""
        if uid in self._wanted:
            self._queue.put_nowait(uid)

    async def _write_wanted(self, uid: str) -> bool:
        """Write the pod's pending status. Return False if that failed."""
        wanted = self._wanted.pop(uid, None)
        if wanted is None:
            return True
        try:
            await self._write(wanted.pod, wanted.status)
        except ApiError as error:
            log.warning("cannot write the status of pod %s, will retry: %s", uid, error)
            self._wanted.setdefault(uid, wanted)  # unless a newer status has replaced it
            return False
        return True

    async def _write(self, pod: Object, status: Object) -> None:
        target = self._object_in_api(pod)
        if self._client is None or target is None:
            return
        metadata = target["metadata"]
        self._sent[uid_of(pod)] = sent = _SentStatus(status)
        try:
            written = await self._client.patch(
                resources.PODS,
                metadata["name"],
                status_patch(target, status),
                namespace=metadata["namespace"],
                patch_type="strategic",
                subresource="status",
            )
            sent.version = _version(written)
        except (NotFound, Conflict) as error:  # the pod was deleted or replaced
            log.info("dropping the status of deleted pod %s/%s: %s", metadata["namespace"], metadata["name"], error)
        except ApiError:
            self._sent.pop(uid_of(pod), None)
            raise


def _version(pod: Object) -> int:
    text = str(pod["metadata"].get("resourceVersion") or "")
    return int(text) if text.isdigit() else 0


def _same_owned_fields(actual: Object | None, desired: Object) -> bool:
    """Compare the phase and the kubelet-owned condition values, ignoring times and reasons."""
    actual = actual or {}
    if actual.get("phase") != desired.get("phase"):
        return False
    wanted, current = (
        {c["type"]: c.get("status") for c in status.get("conditions") or ()} for status in (desired, actual)
    )
    return all(current.get(kind) == status for kind, status in wanted.items() if kind in OWNED_CONDITIONS)


def _fields_match(actual: Object | None, desired: Object) -> bool:
    actual = actual or {}
    return all(actual.get(key) == value for key, value in desired.items())
