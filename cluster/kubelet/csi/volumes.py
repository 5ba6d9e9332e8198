"""
Set up and tear down CSI volumes: staged once per node and published once per pod.

Each step is recorded on disk before the driver is called (records.py). CSI calls are idempotent, so a kubelet that was
killed can repeat them. Only one step runs per volume at a time.

Source: upstream pkg/volume/csi/csi_attacher.go, csi_mounter.go, csi_block.go.
"""

import asyncio
import base64
import contextlib
import dataclasses
import weakref
from collections.abc import Awaitable, Iterator, Mapping
from functools import partial
from pathlib import Path

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.kubelet.csi.attachments import AttachError, Attachments
from cluster.kubelet.csi.driver import CsiDriver, CsiError, NodeCapability
from cluster.kubelet.csi.drivers import CsiDrivers
from cluster.kubelet.csi.expansion import Expansions, NodeSize, claim_bytes
from cluster.kubelet.csi.records import Record, Records
from cluster.kubelet.csi.requests import (
    CsiSource,
    capability,
    kubelet_applies_fs_group,
    of_claim,
    pod_facts,
    token_facts,
)
from cluster.kubelet.generated import csi_pb2 as api
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.pods.api_objects import ApiObjects, Reference
from cluster.kubelet.volumes.claims import BoundVolume
from cluster.kubelet.volumes.mounts import is_mount_point
from cluster.kubelet.volumes.slow_ownership import apply_fs_group_with_events
from cluster.kubelet.volumes.volume import (
    MapError,
    MountError,
    NodeFull,
    NotAttached,
    RecordEvent,
    ResizeError,
    Volume,
    VolumeError,
    VolumeErrors,
    VolumeUsage,
)
from cluster.machinery.objects import Object
from cluster.process.atomic_file import sync_file_system

DRIVER_OBJECTS = resources.named("csidrivers.storage.k8s.io")


class CsiVolumes:
    def __init__(
        self,
        records: Records,
        drivers: CsiDrivers,
        attachments: Attachments,
        client: ApiClient,
        objects: ApiObjects,
        record_event: RecordEvent,
    ) -> None:
        self._records, self._drivers, self._attachments = records, drivers, attachments
        self._objects, self._record_event = objects, record_event
        self._expansions = Expansions(client, record_event)
        self._locks: weakref.WeakValueDictionary[tuple[str, str], asyncio.Lock] = weakref.WeakValueDictionary()
        self._staged: set[tuple[str, str]] = set()
        """Volumes staged by this process. Those staged by an earlier process are staged again."""
        self._published: dict[tuple[str, str], dict[str, str]] = {}
        """(pod UID, volume name) -> publish context of the attachment."""
        self._in_service: set[tuple[str, str]] = set()
        """The keys of `_published` that containers may use, because no expansion had to come first."""
        self._sizes: dict[tuple[str, str], NodeSize] = {}

    def _lock_for(self, volume: tuple[str, str]) -> asyncio.Lock:
        return self._locks.setdefault(volume, asyncio.Lock())

    # --- for a pod -----------------------------------------------------------------------------------------

    async def claimed(self, pod: Object, bound: BoundVolume, *, again: bool = False) -> Volume:
        """
        Set up a claim's volume and expand it if needed. Raises VolumeError, ApiError or OSError.

        A pod does not start until a pending expansion has succeeded or is known to be infeasible.
        """
        source, key = of_claim(bound), (uid_of(pod), bound.name)
        volume = await self.set_up(pod, source, again=again)
        if key in self._in_service and not again:
            return volume
        async with self._lock_for((source.driver, source.handle)):
            on_node = self._sizes.setdefault((source.driver, source.handle), NodeSize(claim_bytes(bound.claim)))
            try:
                await self._expansions.expand_if_due(pod, bound, on_node, partial(self._expand, source, volume))
            except VolumeError as error:
                raise _expansion_error(source, error, is_in_service=key in self._in_service) from error
        self._in_service.add(key)
        return volume

    async def set_up(self, pod: Object, source: CsiSource, *, again: bool = False) -> Volume:
        """
        Stage and publish a volume. Idempotent. Raises VolumeError, ApiError or OSError.

        A published volume does not need its driver, so that containers can restart while the driver is down. With
        `again`, it is republished if the CSIDriver sets requiresRepublish, which refreshes its tokens.
        """
        uid = uid_of(pod)
        record = Record(
            source.driver, source.handle, source.name, uid, is_ephemeral=source.is_ephemeral, is_block=source.is_block
        )
        if again or (uid, source.name) not in self._published:
            driver_object = await self._objects.get(Reference(DRIVER_OBJECTS, "", source.driver))
            rules: Object = driver_object["spec"] if driver_object is not None else {}
            needs_attachment = not source.is_ephemeral and rules.get("attachRequired") is not False
            record = dataclasses.replace(record, is_attached=needs_attachment)
            async with self._lock_for(record.volume):
                known = self._published.get((uid, source.name))
                if known is None or rules.get("requiresRepublish"):
                    with _step(source, "SetUp", "MapPodDevice"):
                        _check_lifecycle_mode(source, driver_object)
                        self._published[uid, source.name] = await self._mount(source, record, pod, rules, known)
        return Volume(
            self._records.target(record),
            source.read_only,
            is_block=source.is_block,
            is_own_disk=True,
            has_driver=True,
            ask_driver=partial(self._usage, record),
        )

    async def _usage(self, record: Record) -> VolumeUsage | None:
        return await self._drivers.get(record.driver).usage(record.handle, str(self._records.target(record)))

    async def _mount(
        self, source: CsiSource, record: Record, pod: Object, rules: Object, context: dict[str, str] | None
    ) -> dict[str, str]:
        """Attach, stage and publish. `context` is the publish context if already known; it is returned for reuse."""
        before = await asyncio.to_thread(self._records.read, self._records.folder(record), record.uid)
        if before is None:
            await asyncio.to_thread(self._records.write, record)
        if context is None:
            context = await self._attached(source, rules) if record.is_attached else {}
        if not source.is_ephemeral and record.volume not in self._staged:
            with _step(source, "MountDevice", "SetUpDevice"):
                await self._stage(self._drivers.get(source.driver), source, record, context, pod)
        driver = self._drivers.get(source.driver)
        request = await self._publish_request(driver, source, record, context, pod, rules)
        requested = dataclasses.replace(record, driver_called=True, group=before.group if before is not None else "")
        was_called = before is not None and before.driver_called
        if not was_called:
            await asyncio.to_thread(self._records.write, requested)
        try:
            await driver.publish(request)
        except CsiError as error:
            if error.is_final and not was_called:
                await asyncio.to_thread(self._records.write, record)
            raise
        if source.is_block:
            await asyncio.to_thread(self._records.link_device, record)
        await self._apply_fs_group(driver, source, requested, pod, rules)
        return context

    async def _attached(self, source: CsiSource, rules: Object) -> dict[str, str]:
        """Wait for the attachment and return its publish context. Raises VolumeError or ApiError."""
        try:
            return await self._attachments.ready(source.driver, source.handle)
        except AttachError as error:
            if not error.is_full or not rules.get("nodeAllocatableUpdatePeriodSeconds"):
                raise NotAttached("MountVolume.WaitForAttach", source.name, error) from error
            await self._drivers.refresh_limit(source.driver)  # before the scheduler places the next pod
            raise NodeFull(f"Node has reached its volume attachment limit, rejecting pod. {error}") from error

    async def tear_down(self, uid: str) -> None:
        """Unpublish and unstage a pod's volumes. Raises VolumeError or OSError, and can be retried."""
        errors: list[VolumeError] = []
        for record in await asyncio.to_thread(lambda: list(self._records.of_pod(uid))):
            try:
                await self._tear_down_volume(record)
            except VolumeError as error:  # the other volumes can still be released for other nodes
                errors.append(error)
        if errors:
            raise errors[0] if len(errors) == 1 else VolumeErrors(errors)

    async def _tear_down_volume(self, record: Record) -> None:
        async with self._lock_for(record.volume):
            self._published.pop((record.uid, record.name), None)  # unknown from here on, also if the call fails
            self._in_service.discard((record.uid, record.name))
            if record.driver_called:
                try:
                    driver, target = self._drivers.get(record.driver), self._records.target(record)
                    await _undo(driver.unpublish(record.handle, str(target)), target)
                except CsiError as error:
                    raise MountError("UnmountVolume.TearDown", record.name, error) from error
            await asyncio.to_thread(self._records.remove, record)
            if not record.is_ephemeral:
                await self._unstage(record)

    async def sweep(self) -> None:
        """
        Unstage volumes that no pod uses, left over by a kubelet that was killed.

        Call only after all pods are known. Raises VolumeError or OSError.
        """
        staged_here, used = await asyncio.to_thread(
            lambda: (list(self._records.staged()), {record.volume for record in self._records.of_pods()})
        )
        failure: VolumeError | None = None
        for staged in [record for record in staged_here if record.volume not in used]:
            async with self._lock_for(staged.volume):
                try:
                    await self._unstage(staged)
                except VolumeError as error:  # continue with the other volumes
                    failure = failure or error
        if failure is not None:
            raise failure

    # --- steps that run under the volume's lock ---

    async def _stage(
        self, driver: CsiDriver, source: CsiSource, record: Record, context: Mapping[str, str], pod: Object
    ) -> None:
        if not await driver.can(NodeCapability.STAGE):
            return
        staged = dataclasses.replace(record, uid="", driver_called=True)
        path = self._records.staging(staged)
        request = api.StageRequest(
            volume_id=source.handle,
            publish_context=context,
            staging_target_path=str(path),
            volume_capability=await self._capability(driver, source, pod),
            secrets=await self._secret("NodeStageSecretRef", source.stage_secret),
            volume_context=source.attributes,
        )
        before = await asyncio.to_thread(self._records.read, self._records.folder(staged))
        if before is None:
            await asyncio.to_thread(self._records.write, staged)
        await asyncio.to_thread(partial(path.mkdir, mode=0o750, parents=True, exist_ok=True))
        try:
            await driver.stage(request)
        except CsiError as error:
            if error.is_final and before is None:
                await asyncio.to_thread(self._records.remove, staged)
            raise
        self._staged.add(record.volume)

    async def _publish_request(
        self,
        driver: CsiDriver,
        source: CsiSource,
        record: Record,
        context: Mapping[str, str],
        pod: Object,
        rules: Object,
    ) -> api.PublishRequest:
        """Build the request, and create the parent directory of its target."""
        target = self._records.target(record)
        await asyncio.to_thread(partial(target.parent.mkdir, mode=0o750, parents=True, exist_ok=True))
        facts = pod_facts(pod, is_ephemeral=source.is_ephemeral) if rules.get("podInfoOnMount") else {}
        secrets = await self._secret("NodePublishSecretRef", source.publish_secret)
        tokens = await self._tokens(pod, rules)
        in_secrets = bool(rules.get("serviceAccountTokenInSecrets"))
        return api.PublishRequest(
            volume_id=source.handle,
            publish_context=context,
            staging_target_path=await self._staging_path(driver, record),
            target_path=str(target),
            volume_capability=await self._capability(driver, source, pod),
            readonly=source.read_only,
            secrets={**secrets, **(tokens if in_secrets else {})},
            volume_context={**source.attributes, **facts, **({} if in_secrets else tokens)},
        )

    async def _expand(self, source: CsiSource, volume: Volume, size: int) -> bool:
        """Call NodeExpandVolume. Return False if the driver expands volumes only in its controller."""
        driver = self._drivers.get(source.driver)
        if not await driver.can(NodeCapability.EXPAND):
            return False
        record = Record(source.driver, source.handle, source.name, is_block=source.is_block)
        fine_modes = await driver.can(NodeCapability.SINGLE_NODE_MULTI_WRITER)
        await driver.expand(
            api.ExpandRequest(
                volume_id=source.handle,
                volume_path=str(volume.path),
                capacity_range=api.CapacityRange(required_bytes=size),
                staging_target_path=await self._staging_path(driver, record),
                volume_capability=capability(source, fine_modes=fine_modes),
                secrets=await self._secret("NodeExpandSecretRef", source.expand_secret),
            )
        )
        return True

    async def _staging_path(self, driver: CsiDriver, record: Record) -> str:
        """Return the staging path for requests, or an empty string if the volume is not staged."""
        is_staged = not record.is_ephemeral and await driver.can(NodeCapability.STAGE)
        return str(self._records.staging(record)) if is_staged else ""

    async def _unstage(self, record: Record) -> None:
        """Unstage the volume unless another pod uses it."""
        volumes = await asyncio.to_thread(lambda: {other.volume for other in self._records.of_pods()})
        if record.volume in volumes:
            return
        folder = self._records.folder(dataclasses.replace(record, uid=""))
        staged = await asyncio.to_thread(self._records.read, folder)
        # A failed call may have unmounted the volume, so it must be staged again before it is published.
        self._staged.discard(record.volume)
        self._sizes.pop(record.volume, None)
        if staged is not None:
            try:
                driver, path = self._drivers.get(staged.driver), self._records.staging(staged)
                await _undo(driver.unstage(staged.handle, str(path)), path)
            except CsiError as error:
                raise MountError("UnmountDevice", staged.name, error) from error
            await asyncio.to_thread(self._records.remove, staged)
        if record.is_attached:
            await self._attachments.release(record.driver, record.handle)

    async def _apply_fs_group(
        self, driver: CsiDriver, source: CsiSource, record: Record, pod: Object, rules: Object
    ) -> None:
        """Apply the pod's fsGroup, unless the driver does that itself."""
        context = pod["spec"].get("securityContext") or {}
        group, policy = context.get("fsGroup"), rules.get("fsGroupPolicy") or ""
        if group is None or record.group == str(group) or not kubelet_applies_fs_group(source, policy):
            return
        if await driver.can(NodeCapability.MOUNT_GROUP):
            return
        relative_path = f"{record.uid}/volumes/kubernetes.io~csi/{record.name}/mount"
        change = context.get("fsGroupChangePolicy") or ""
        warn = partial(self._record_event, pod, "Warning")
        await apply_fs_group_with_events(self._records.target(record), int(group), change, warn, relative_path)
        await asyncio.to_thread(sync_file_system, self._records.target(record))  # the record is on another disk
        await asyncio.to_thread(self._records.write, dataclasses.replace(record, group=str(group)))

    # --- request fields ---

    async def _capability(self, driver: CsiDriver, source: CsiSource, pod: Object) -> api.Capability:
        group = (pod["spec"].get("securityContext") or {}).get("fsGroup")
        mount_group = "" if group is None or not await driver.can(NodeCapability.MOUNT_GROUP) else str(group)
        return capability(
            source, fine_modes=await driver.can(NodeCapability.SINGLE_NODE_MULTI_WRITER), group=mount_group
        )

    async def _secret(self, field: str, named: tuple[str, str] | None) -> dict[str, str]:
        """Return the decoded data of the Secret that a volume's `field` names. Raises VolumeError or ApiError."""
        if named is None:
            return {}
        secret = await self._objects.get(Reference(resources.SECRETS, *named))
        if secret is None:
            namespace, name = named
            message = f"failed to find the secret {name} in the namespace {namespace} with error"
            raise VolumeError(f'fetching {field} {namespace}/{name} failed: {message}: secrets "{name}" not found')
        return {key: base64.b64decode(value).decode() for key, value in (secret.get("data") or {}).items()}

    async def _tokens(self, pod: Object, rules: Object) -> dict[str, str]:
        """Request the service account tokens that the driver needs. Raises ApiError."""
        requested = rules.get("tokenRequests") or ()
        return token_facts(
            {request.get("audience") or "": await self._objects.token_status(pod, request) for request in requested}
        )


def _check_lifecycle_mode(source: CsiSource, driver_object: Object | None) -> None:
    """Check that the CSIDriver allows persistent or inline volumes. Raises VolumeError."""
    mode = "Ephemeral" if source.is_ephemeral else "Persistent"
    modes = (driver_object or {}).get("spec", {}).get("volumeLifecycleModes") or ["Persistent"]
    if mode not in modes:
        message = "no CSIDriver object" if driver_object is None else f'only supports ["{modes[0]}"]'
        raise VolumeError(f'volume mode "{mode}" not supported by driver {source.driver} ({message})')


def _expansion_error(source: CsiSource, error: VolumeError, *, is_in_service: bool) -> MountError:
    if is_in_service:
        return ResizeError("NodeExpandVolume.NodeExpandVolume", source.name, error)
    if source.is_block:
        return MapError("MapVolume.MarkVolumeAsMounted", source.name, error, " while expanding volume")
    return MountError("MountVolume.Setup", source.name, error, " while expanding volume")


@contextlib.contextmanager
def _step(source: CsiSource, for_file_system: str, for_block: str) -> Iterator[None]:
    """Name the step in its errors, as upstream's Events do."""
    try:
        yield
    except (MountError, NodeFull):
        raise
    except (VolumeError, OSError) as error:
        if source.is_block:
            raise MapError(f"MapVolume.{for_block}", source.name, error) from error
        raise MountError(f"MountVolume.{for_file_system}", source.name, error) from error


async def _undo(call: Awaitable[None], location: Path) -> None:
    """
    Await an unpublish or unstage call. Raises CsiError.

    NOT_FOUND counts as success if nothing is mounted at `location`, because a killed kubelet may already have made the
    call.
    """
    try:
        await call
    except CsiError as error:
        if not error.is_unknown or await asyncio.to_thread(is_mount_point, location):
            raise
