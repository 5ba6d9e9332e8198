"""The apiserver's background tasks: the watch cache, its built-in controllers, compaction and file reloading."""

import asyncio
import ipaddress
import logging
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.apiserver.aggregation.aggregator import Aggregator
from cluster.apiserver.aggregation.peers import IdentityLease
from cluster.apiserver.aggregation.registration import Registration
from cluster.apiserver.background import memory_release, post_start_hooks
from cluster.apiserver.background.endpoint_reconciler import LEASE_PREFIX, EndpointReconciler
from cluster.apiserver.background.policy_type_checking import PolicyTypeChecker
from cluster.apiserver.configuration.file_reload import FileChanges
from cluster.apiserver.custom_resources.serving import CustomResources
from cluster.apiserver.flags.options import Options
from cluster.apiserver.flow_control.conditions import FlowSchemaConditions
from cluster.apiserver.flow_control.controller import FlowControl
from cluster.apiserver.non_resource.metrics import RequestMetrics
from cluster.apiserver.profile import Profile, Views
from cluster.apiserver.reads.list import Lister
from cluster.apiserver.registry import service_repair
from cluster.apiserver.registry.allocation import Allocator
from cluster.apiserver.registry.generic import Writer
from cluster.apiserver.registry.registry import Registry
from cluster.machinery.status_errors import ApiError
from cluster.store import compaction
from cluster.store.backend import Backend, StoreError
from cluster.store.cacher import Cacher
from cluster.store.object_store import ObjectStore

if TYPE_CHECKING:
    from cluster.apiserver.audit.recorder import Recorder

log = logging.getLogger(__name__)

LEAVE_SECONDS = BOOT_RETRY_SECONDS = 1.0
PUBLISH_RETRY_SECONDS = 5.0

Job = Coroutine[None, None, None]


@dataclass(frozen=True, slots=True, kw_only=True)
class BackgroundTasks:
    """The server runs `jobs` for its lifetime and calls `leave` once at shutdown."""

    options: Options
    profile: Profile
    backend: Backend
    store: ObjectStore
    cache: Cacher
    registry: Registry
    writer: Writer
    allocator: Allocator | None
    custom: CustomResources
    aggregator: Aggregator
    registration: Registration
    lister: Lister
    flow_control: FlowControl | None
    audit: "Recorder | None"
    files: FileChanges
    views: Views | None
    metrics: RequestMetrics
    first: bool
    """False in all worker processes but one, which runs the jobs that a server needs only once."""
    booted: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once the bootstrap objects exist and are in the watch cache."""
    etcd_files_changed: asyncio.Event = field(default_factory=asyncio.Event)
    authorities_changed: asyncio.Event = field(default_factory=asyncio.Event)

    def jobs(self, port: int) -> dict[str, Job]:
        """Return the jobs by name, in start order. `port` is the server's port."""
        jobs: dict[str, Job] = {
            "watch-cache": self.cache.run(),
            "boot": self._boot(),
            "endpoints": self._reconcile_endpoints(port),
            "custom-resources": self.custom.run(),
            "aggregator": self.aggregator.run(),
            "compaction": compaction.run(self.backend, self.options.etcd_compaction_interval, self._on_compaction),
            "file-changes": self.files.run(),
            "memory": memory_release.run([self.lister.bodies.sweep, self.cache.sweep, self.metrics.sweep]),
            "etcd-certificate": self._renew_etcd_channels(),
            "authorities": self._publish_authorities(),
        }
        if self.first:
            jobs["service-repair"] = self._repair_services()
            jobs["flow-schemas"] = self._after_boot(FlowSchemaConditions(self.registry, self.writer))
            jobs["policy-types"] = self._after_boot(PolicyTypeChecker(self.registry, self.writer))
            jobs["api-service-registration"] = self._after_boot(self.registration)
        if self.first and self._advertises:
            address = self.options.bind_address
            if ipaddress.ip_address(address).is_unspecified:
                address = post_start_hooks.advertise_address(self.options)
            jobs["identity-lease"] = self._after_boot(IdentityLease(self.registry, self.backend, address, port))
        if self.flow_control is not None:
            jobs["flow-control"] = self.flow_control.run()
        if self.audit is not None:
            jobs["audit"] = self.audit.run()
        if self.views is not None:
            jobs["views"] = self._run_views(self.views)
        return jobs

    async def leave(self, port: int) -> None:
        """Remove this server from the endpoints. If the store is unreachable, the lease expires instead."""
        reconciler = self._endpoint_reconciler(port)
        if reconciler is None:
            return
        try:
            async with asyncio.timeout(LEAVE_SECONDS):
                await reconciler.leave()
        except (ApiError, StoreError, TimeoutError) as error:
            log.warning("cannot remove this server's endpoint; it remains until its lease expires: %s", error)

    def _on_compaction(self, revision: int) -> None:
        self.cache.compacted = revision

    async def _boot(self) -> None:
        await self.cache.wait_ready()
        while not self.booted.is_set():
            try:
                await post_start_hooks.run(self.registry, self.options, self.profile)
                # RBAC reads from the cache, so the bootstrap roles must be there before the server reports ready.
                await self.cache.catch_up()
            except* StoreError as errors:
                if errors.subgroup(lambda error: isinstance(error, StoreError) and error.full):
                    raise
                log.warning("cannot create the bootstrap objects yet, will retry: %s", errors.exceptions[0])
                await asyncio.sleep(BOOT_RETRY_SECONDS)
            else:
                self.booted.set()

    async def _after_boot(
        self, worker: FlowSchemaConditions | PolicyTypeChecker | Registration | IdentityLease
    ) -> None:
        await self.booted.wait()
        await worker.run()

    async def _run_views(self, views: Views) -> None:
        await self.booted.wait()
        await views.run()

    @property
    def _advertises(self) -> bool:
        return self.options.endpoint_reconciler_type != "none" and not self.profile.only_stores

    def _endpoint_reconciler(self, port: int) -> EndpointReconciler | None:
        if not self._advertises:
            return None
        address = post_start_hooks.advertise_address(self.options)
        service = post_start_hooks.service_address(self.options)
        return EndpointReconciler(self.registry, self.store, address, port, service)

    async def _reconcile_endpoints(self, port: int) -> None:
        await self.booted.wait()
        reconciler = self._endpoint_reconciler(port)
        if reconciler is not None:
            self.cache.on_key_deleted(LEASE_PREFIX, reconciler.server_removed.set)
            await reconciler.run()

    async def _repair_services(self) -> None:
        await self.booted.wait()
        if self.allocator is not None:
            await service_repair.run(self.registry, self.store, self.cache, self.allocator)

    async def _renew_etcd_channels(self) -> None:
        while True:
            await self.etcd_files_changed.wait()
            self.etcd_files_changed.clear()
            await self.backend.use_new_certificate()

    async def _publish_authorities(self) -> None:
        await self.booted.wait()
        while True:
            await self.authorities_changed.wait()
            self.authorities_changed.clear()
            try:
                await post_start_hooks.publish_changed_authorities(self.registry, self.options, self.profile)
            except (ApiError, StoreError, OSError) as error:
                log.warning("cannot publish the changed CAs for extension API servers, will retry: %s", error)
                await asyncio.sleep(PUBLISH_RETRY_SECONDS)
                self.authorities_changed.set()
