"""A CSI driver whose calls a scenario can fail or hold, with the part of its external-attacher."""

import asyncio
import contextlib
from dataclasses import dataclass, field

import grpc

from cluster.client.rest import ApiClient
from cluster.kubelet.csi.attachments import ATTACHMENTS
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from tests.csi_driver import DirectoryDriver

FINALIZER = "external-attacher/test"
_NOT_FINAL = (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.ABORTED, grpc.StatusCode.UNAVAILABLE)


@dataclass
class ScriptedDriver(DirectoryDriver):
    """Methods are named as in CSI. The attacher's are `Attach` and `Detach`."""

    next_failures: dict[str, grpc.StatusCode] = field(default_factory=dict)
    """Like `failures`, for one call. With a code that is not final, the call takes effect before it fails."""
    held: dict[str, asyncio.Event] = field(default_factory=dict)
    """Calls of these methods take effect, but are answered only when the event is set."""
    reached: list[str] = field(default_factory=list)
    """The methods whose calls have taken effect or failed."""
    serving: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack)

    async def before_call(self, method: str, context: grpc.aio.ServicerContext) -> None:
        code = self.failures.get(method) or self.next_failures.get(method)
        if code is not None and code not in _NOT_FINAL:
            await self._fail_if_scripted(method, context)

    async def after_call(self, method: str, context: grpc.aio.ServicerContext) -> None:
        await self._fail_if_scripted(method, context)
        self.reached.append(method)
        if method in self.held:
            await self.held[method].wait()

    async def _fail_if_scripted(self, method: str, context: grpc.aio.ServicerContext) -> None:
        if code := self.failures.get(method) or self.next_failures.pop(method, None):
            self.reached.append(method)
            await context.abort(code, "not today")

    async def reconcile_attachment(self, client: ApiClient, attachment: Object) -> None:
        """Take the next step for a VolumeAttachment."""
        metadata, status = attachment["metadata"], attachment.get("status") or {}
        method = "Detach" if metadata.get("deletionTimestamp") else "Attach"
        if method in self.held or (method == "Attach" and status.get("attached")):
            return
        error_field, code = f"{method.lower()}Error", self.failures.get(method)
        if code is not None and error_field in status:
            return
        with contextlib.suppress(NotFound):
            if method == "Attach" and not metadata.get("finalizers"):
                await client.patch(ATTACHMENTS, metadata["name"], {"metadata": {"finalizers": [FINALIZER]}})
                return
            if code is not None:
                error = {"message": "not today", "errorCode": code.value[0]}
                await client.patch(
                    ATTACHMENTS, metadata["name"], {"status": {error_field: error}}, subresource="status"
                )
            elif method == "Attach":
                attached = {"attached": True, "attachError": None, "attachmentMetadata": {"device": "sdb"}}
                await client.patch(ATTACHMENTS, metadata["name"], {"status": attached}, subresource="status")
            else:  # Unlike a merge patch, this fails for a new attachment with the same name.
                same = {"op": "test", "path": "/metadata/uid", "value": metadata["uid"]}
                removal = {"op": "add", "path": "/metadata/finalizers", "value": []}
                await client.patch(ATTACHMENTS, metadata["name"], [same, removal], patch_type="json")
