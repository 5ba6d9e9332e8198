"""
Report the attachable volumes that this node uses, and wait for them to be attached.

The order prevents a detach while a pod uses the volume: first add it to the Node's volumesInUse, then check that it is
attached, then mount it.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable

from cluster.api import resources
from cluster.api.storage.attachments import attachment_name, name_on_node
from cluster.client.rest import ApiClient
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

ATTACHMENTS = resources.named("volumeattachments.storage.k8s.io")
WAIT_SECONDS = 120.0
FIRST_PAUSE, LONGEST_PAUSE = 0.1, 2.0
"""Polling delays in seconds. A kubelet may get its VolumeAttachments but not watch them."""
CHECK_SECONDS = 5.0


_RESOURCE_EXHAUSTED = 8
"""The gRPC status code that the external-attacher copies from the driver."""


class AttachError(VolumeError):
    """The driver failed to attach a volume. The attachment is retried."""

    def __init__(self, message: str, *, is_full: bool) -> None:
        super().__init__(message)
        self.is_full = is_full
        """Whether the node has reached its volume attachment limit."""


class Attachments:
    def __init__(self, client: ApiClient, node_name: str, in_use: Iterable[tuple[str, str]] = ()) -> None:
        """`in_use` lists the (driver, handle) pairs that a previous kubelet process left mounted."""
        self._client, self._node = client, node_name
        self._in_use = {name_on_node(*volume) for volume in in_use}
        self._reported: list[str] | None = None
        self._lock = asyncio.Lock()

    async def run(self, known_node: Callable[[], Object | None]) -> None:
        """Restore volumesInUse whenever the Node differs, for example after it was recreated. Runs until cancelled."""
        while True:
            node = known_node()
            if (
                node is not None
                and sorted((node.get("status") or {}).get("volumesInUse") or ()) != self._volumes_in_use()
            ):
                try:
                    async with self._lock:
                        await self._report()
                except ApiError as error:
                    log.warning("cannot update volumesInUse, will retry: %s", error)
            await asyncio.sleep(CHECK_SECONDS)

    async def ready(self, driver: str, handle: str) -> dict[str, str]:
        """
        Mark the volume as in use, wait until it is attached, and return its publish context.

        Raises VolumeError or ApiError.
        """
        async with self._lock:
            self._in_use.add(name_on_node(driver, handle))
            if self._reported != self._volumes_in_use():
                await self._report()
        backoff, fault = Backoff(FIRST_PAUSE, LONGEST_PAUSE), ""
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                while True:
                    status, fault = await self._check_attachment(driver, handle)
                    if not fault:
                        return dict(status.get("attachmentMetadata") or {})
                    error = status.get("attachError") or {}
                    if message := error.get("message"):
                        is_full = error.get("errorCode") == _RESOURCE_EXHAUSTED
                        raise AttachError(f"volume {handle} is not attached: {message}", is_full=is_full)
                    await asyncio.sleep(backoff.fail())
        except TimeoutError:
            text = f"timed out waiting for external-attacher of {driver} CSI driver to attach volume {handle}"
            raise VolumeError(f"{text}: {fault}") from None

    async def release(self, driver: str, handle: str) -> None:
        """Mark an unmounted volume as no longer in use. If the API is unavailable, `run` reports it later."""
        async with self._lock:
            if (name := name_on_node(driver, handle)) in self._in_use:
                self._in_use.discard(name)
                try:
                    await self._report()
                except ApiError as error:
                    log.warning("cannot remove %s from volumesInUse, will retry: %s", name, error)

    async def _check_attachment(self, driver: str, handle: str) -> tuple[Object, str]:
        """Return the VolumeAttachment's status and, if it is not attached yet, the reason."""
        name = attachment_name(handle, driver, self._node)
        try:
            attachment = await self._client.get(ATTACHMENTS, name)
        except (NotFound, Forbidden):  # a node gets Forbidden for an attachment that does not exist
            return {}, f"VolumeAttachment {name} not found"
        status = attachment.get("status") or {}
        if attachment["metadata"].get("deletionTimestamp"):
            return {}, "volume attachment is being deleted"
        if not status.get("attached"):
            return status, f"VolumeAttachment {name} is not attached"
        node = await self._client.get(resources.NODES, self._node)
        attached = {entry["name"] for entry in (node.get("status") or {}).get("volumesAttached") or ()}
        if name_on_node(driver, handle) not in attached:
            return {}, "the Node's status does not list it as attached"
        return status, ""

    def _volumes_in_use(self) -> list[str]:
        return sorted(self._in_use)

    async def _report(self) -> None:
        names, self._reported = self._volumes_in_use(), None
        await self._client.patch(resources.NODES, self._node, {"status": {"volumesInUse": names}}, subresource="status")
        self._reported = names
