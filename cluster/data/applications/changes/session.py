"""
The Lease of a running operation. It excludes other operations, owns the copy Pods, and records what must be undone.

If its holder is killed, the controller manager or the next operation takes it over and undoes that.
"""

import asyncio
import contextlib
import logging
import secrets
from collections.abc import AsyncIterator, Collection, Iterable

import msgspec

from cluster.api.resources import LEASES, PODS
from cluster.client.rest import ApiClient, delete_by_uid
from cluster.clock import monotonic, utc_now
from cluster.data.applications.changes.stopping import (
    pods_using,
    require_no_dead_node,
    resume_workloads,
    stop_workloads,
    wait_until_unused,
    workloads_using,
)
from cluster.data.applications.dead_nodes import abandon_pods, pods_on_dead_nodes
from cluster.data.applications.hooks import HookError, hook_of, run_hook
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import is_stopped
from cluster.data.errors import BackupError, Reason
from cluster.data.kinds import SESSION, UNDO, Undo, undo_of
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, key_of, name_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_micro_time

log = logging.getLogger(__name__)

EXCLUSIVE = "hanse-backup"
"""The Lease of backups, restores and moves."""
LEASE_SECONDS = 30
_RENEW_SECONDS, _WATCH_SECONDS = 3, 15


class Session:
    def __init__(self, client: ApiClient, lease: Object) -> None:
        self.client, self._lease = client, lease
        self.namespace, self.name = key_of(lease)
        self._undo = undo_of(lease)

    def metadata(self) -> Object:
        """Return the metadata of an object that is deleted with the session."""
        uid = self._lease["metadata"]["uid"]
        return {
            "generateName": f"{self.name}-",
            "namespace": self.namespace,
            "labels": {SESSION: self.name, f"{SESSION}-uid": uid},  # no Pod can have this label in advance
            "ownerReferences": [
                {
                    "apiVersion": LEASES.api_version,
                    "kind": LEASES.kind,
                    "name": self.name,
                    "uid": uid,
                    "controller": True,
                }
            ],
        }

    async def stop(self, workloads: Iterable[Object]) -> None:
        """Stop workloads until `resume`. Those that another operation has stopped stay stopped."""
        workloads = [obj for obj in workloads if not is_stopped(obj)]
        self._undo.workloads += [(obj["apiVersion"], obj["kind"], name_of(obj)) for obj in workloads]
        await self._record()
        await stop_workloads(self.client, workloads, hold=False)

    async def stop_users(self, claims: Collection[str], *, will_set_aside: bool = False) -> None:
        """Stop Jobs too, because what they write would be replaced, and one may be waiting for a lost claim."""
        client, namespace = self.client, self.namespace
        if not will_set_aside:
            await require_no_dead_node(client, await pods_using(client, namespace, claims))
        await self.stop(await workloads_using(client, namespace, claims, with_jobs=True))
        await wait_until_unused(client, namespace, claims, will_set_aside=will_set_aside)

    async def run_pre_hook(self, pod: Object) -> None:
        """Run a Pod's pre hook. `resume` runs its post hook, even if this one fails."""
        self._undo.pods.append(name_of(pod))
        await self._record()
        hook_of(pod, "post")  # a pre hook must not run if nothing can undo it
        await run_hook(self.client, pod, "pre")

    async def run_post_hooks(self) -> list[HookError]:
        """Run the post hooks that are due, and return their errors. Raises BackupError if the session has ended."""
        await self._renew()
        failures = await self._post_hooks()
        self._undo.pods.clear()
        await self._record()
        return failures

    async def _post_hooks(self) -> list[HookError]:
        failures = []
        for name in reversed(self._undo.pods):
            try:
                await run_hook(self.client, await self.client.get(PODS, name, namespace=self.namespace), "post")
            except HookError as error:
                failures.append(error)
            except ApiError as error:
                failures.append(HookError(f"the post hook of Pod {name} could not be run: {error}"))
        return failures

    async def resume(self) -> None:
        """Start the stopped workloads and run the post hooks. Raises BackupError if the session was taken over."""
        await self._renew()
        for api_version, kind, name in self._undo.workloads:
            metadata = {"namespace": self.namespace, "name": name}
            await resume_workloads(self.client, [{"apiVersion": api_version, "kind": kind, "metadata": metadata}])
        failures = [str(error) for error in await self._post_hooks() if not error.is_tolerated]
        await self.cancel_resume()
        if failures:
            raise BackupError("; ".join(failures))

    async def cancel_resume(self) -> None:
        """Leave the workloads stopped when the session ends."""
        self._undo = Undo()
        await self._record()

    async def delete_pods(self, *, wait: bool) -> None:
        selector = f"{SESSION}={self.name}"

        async def obstacle() -> str:
            pods = await abandon_pods(self.client, await list_all(self.client, PODS, self.namespace, selector))
            return f"Pod {name_of(pods[0])} has not terminated" if pods else ""

        await self.client.delete_collection(PODS, namespace=self.namespace, label_selector=selector)
        if wait:
            await wait_until(obstacle, 120)

    @contextlib.asynccontextmanager
    async def watching_nodes(self) -> AsyncIterator[None]:
        """End the block with a BackupError if the node of a copy Pod goes down. A command there would never end."""
        stuck: list[Object] = []

        async def watch() -> None:
            selector = f"{SESSION}-uid={self._lease['metadata']['uid']}"
            while not stuck:
                await asyncio.sleep(_WATCH_SECONDS)
                try:
                    pods = await list_all(self.client, PODS, self.namespace, selector)
                    stuck.extend(await pods_on_dead_nodes(self.client, pods))
                except ApiError as error:
                    log.warning("cannot check the nodes of the copy Pods in namespace %s: %s", self.namespace, error)
            deadline.reschedule(0)

        try:
            async with asyncio.timeout(None) as deadline:
                watcher = asyncio.create_task(watch())
                try:
                    yield
                finally:
                    watcher.cancel()
        except TimeoutError:
            if not stuck:
                raise
            raise BackupError(f"node {stuck[0]['spec']['nodeName']}, which copies files, is not ready") from None

    @contextlib.asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        """Renew the Lease during the block, and then end the session."""
        renewal = asyncio.create_task(self._keep_renewed())
        try:
            yield
        except BaseException:
            try:
                await self._end()
            except (ApiError, BackupError) as error:
                log.warning("cannot clean up in namespace %s: %s", self.namespace, error)
            raise
        else:
            await self._end()
        finally:
            renewal.cancel()
            await asyncio.gather(renewal, return_exceptions=True)

    async def _end(self) -> None:
        await self.resume()
        await self.delete_pods(wait=False)
        await delete_by_uid(self.client, LEASES, self._lease)

    async def _keep_renewed(self) -> None:
        while True:
            await asyncio.sleep(_RENEW_SECONDS)
            try:
                await self._renew()
            except ApiError as error:
                log.warning("cannot renew Lease %s in namespace %s: %s", self.name, self.namespace, error)

    async def _renew(self) -> None:
        await self._set("/spec/renewTime", format_micro_time(utc_now()))

    async def _record(self) -> None:
        await self._set("/metadata/annotations", {UNDO: msgspec.json.encode(self._undo).decode()})

    async def _set(self, path: str, value: object) -> None:
        patch = [
            {"op": "test", "path": "/spec/holderIdentity", "value": self._lease["spec"]["holderIdentity"]},
            {"op": "add", "path": path, "value": value},
        ]
        try:
            await self.client.patch(LEASES, self.name, patch, namespace=self.namespace, patch_type="json")
        except ApiError as error:
            if error.http_code not in (404, 422):
                raise
            raise BackupError(
                f"the operation was ended, because its Lease {self.name} expired or was deleted"
            ) from error


def _new_holder() -> Object:
    return {"holderIdentity": secrets.token_hex(8), "leaseDurationSeconds": LEASE_SECONDS}


async def end_if_abandoned(client: ApiClient, namespace: str, name: str) -> bool:
    """Watch a Lease, and end its session if it expires. Return False if it is renewed. No clocks are compared."""
    try:
        lease, began = await client.get(LEASES, name, namespace=namespace), monotonic()
        while monotonic() - began < LEASE_SECONDS:
            await asyncio.sleep(1)
            if await client.get(LEASES, name, namespace=namespace) != lease:
                return False
    except NotFound:
        return True
    return await end_abandoned(client, lease)


async def end_abandoned(client: ApiClient, lease: Object) -> bool:
    """End the session of a Lease that has not changed for LEASE_SECONDS. Return False if it has changed after all."""
    try:
        lease = await client.update(LEASES, {**lease, "spec": _new_holder()})
    except NotFound:
        return True
    except Conflict:
        return False
    async with Session(client, lease).held():
        log.info("cleaning up after an interrupted operation in namespace %s", key_of(lease).namespace)
    return True


@contextlib.asynccontextmanager
async def open_session(client: ApiClient, namespace: str, name: str = EXCLUSIVE) -> AsyncIterator[Session]:
    """Take the Lease. Raises BackupError if another operation keeps it for more than a minute."""
    metadata = {"name": name, "namespace": namespace, "labels": {SESSION: name}}
    lease: Object = {"apiVersion": LEASES.api_version, "kind": LEASES.kind, "metadata": metadata, "spec": _new_holder()}

    async def obstacle() -> str:
        while True:
            with contextlib.suppress(AlreadyExists):
                lease.update(await client.create(LEASES, lease))
                return ""
            if not await end_if_abandoned(client, namespace, name):
                return f"another backup, restore or move is still running in namespace {namespace}"

    await wait_until(obstacle, 2 * LEASE_SECONDS, Reason.BUSY)
    session = Session(client, lease)
    async with session.held():
        yield session
