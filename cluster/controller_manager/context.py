"""The context shared by all controllers: client, informers, event recorders and settings."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from cluster.api.pod_security import level_of
from cluster.api.resources import LEASES, NAMESPACES, NODES, PODS, SERVICE_ACCOUNTS, Resource, named
from cluster.client.caching.trimming import RUNTIME_FIELDS, trim_pod
from cluster.client.controller import Controller
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.controller_manager.heartbeats import Heartbeats
from cluster.machinery.objects import Object, key_of, name_of
from cluster.machinery.quantity import parse_quantity

CATCH_UP = 1.0
"""Requeue delay in seconds while the cache lacks a controller's own writes. A watch event usually arrives sooner."""
_UNREAD_IN_CONTAINERS = RUNTIME_FIELDS - {"livenessProbe", "readinessProbe", "startupProbe", "imagePullPolicy"}
"""The probes tell how long a container may take to start, and the policy whether a replica's node may pull."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ManagerSettings:
    """Flags of the controller manager; names and defaults are upstream's."""

    allocate_node_cidrs: bool = False
    cluster_cidr: str = ""
    node_cidr_mask_sizes: Mapping[str, int] = field(default_factory=lambda: {"IPv4": 24, "IPv6": 64})
    """Prefix length of a Node's Pod CIDR, by IP family."""
    node_monitor_period: float = 5.0
    """Seconds between checks of the node Leases."""
    node_monitor_grace_period: float = 50.0
    """Seconds without a renewed Lease until a Node counts as unreachable: five missed renewals."""
    node_startup_grace_period: float = 60.0
    """The grace period for a Node that has never reported its status."""
    node_eviction_rate: float = 0.1
    """Nodes per second that are tainted NoExecute while most of a zone is healthy."""
    terminated_pod_gc_threshold: int = 12500
    horizontal_pod_autoscaler_sync_period: float = 15.0
    """Seconds between evaluations of an autoscaler's metrics."""
    horizontal_pod_autoscaler_downscale_stabilization: float = 300.0
    """The default scale-down stabilization window, in seconds."""
    horizontal_pod_autoscaler_tolerance: float = 0.1
    horizontal_pod_autoscaler_cpu_initialization_period: float = 300.0
    """Seconds after a Pod starts during which its CPU usage counts only if it is ready."""
    horizontal_pod_autoscaler_initial_readiness_delay: float = 30.0
    root_ca_file: Path | None = None
    """PEM file of the CAs that Pods trust, reloaded on change. None disables publishing."""
    service_account_key_file: Path | None = None
    unused_token_period: float = 365 * 86400.0
    """Seconds until an unused legacy ServiceAccount token is invalidated, and again until it is deleted."""
    signing_cert_file: Path | None = None
    signing_key_file: Path | None = None
    cluster_name: str = "kubernetes"
    cloud: str = ""
    """The cloud provider that masters may call (`aws` or `hetzner`), or "" for none."""
    cloud_cluster_id: str = ""
    """The cluster ID in the tags of the cluster's cloud resources."""
    signing_duration: float = 90 * 86400.0
    """Maximum lifetime of a signed certificate, in seconds."""
    api_virtual_address: str = ""
    """The virtual IP of the API servers, if they have one."""
    namespace_deletion_delay: float = 5.0
    """Seconds until a terminating Namespace is emptied."""
    addons_dir: Path | None = None
    """Directory of addon manifests to keep applied."""
    default_storage_class: str = "local"
    """`instant` applies only while all Nodes have Btrfs."""


def trimmed_pod(pod: Object) -> Object:
    """Remove the fields of a Pod that no controller reads."""
    return trim_pod(pod, container_fields=_UNREAD_IN_CONTAINERS, status_fields=("user", "volumeMounts"))


class SharedInformers:
    """One informer per resource and selector, created on first request. Request all informers before `run`."""

    def __init__(self, client: ApiClient, pods: Informer | None = None) -> None:
        """`pods` replaces the informer of all Pods. It must not be running yet."""
        self.client = client
        """It may list and watch everything."""
        self._informers: dict[str, Informer] = {} if pods is None else {PODS.qualified: pods}

    def of(
        self,
        resource: Resource,
        *,
        namespace: str = "",
        field_selector: str = "",
        metadata_only: bool = False,
        keep: Callable[[Object], Object] | None = None,
    ) -> Informer:
        """Return the informer of these objects. `keep` returns the part of an object to cache."""
        parts = namespace, field_selector, "metadata" if metadata_only else "", keep.__name__ if keep else ""
        name = " ".join(filter(None, (resource.qualified, *parts)))
        informer = self._informers.get(name)
        if informer is None:
            informer = self._informers[name] = Informer(
                self.client,
                resource,
                namespace=namespace,
                field_selector=field_selector,
                metadata_only=metadata_only,
                keep=keep or (trimmed_pod if resource.qualified == PODS.qualified else None),
                share=True,
            )
        return informer

    @cached_property
    def heartbeats(self) -> Heartbeats:
        return Heartbeats(self.of(LEASES), self.of(NODES))

    def existing(self, resource: Resource) -> Informer | None:
        """Return the informer for this exact resource version, if one was requested."""
        informer = self._informers.get(resource.qualified)
        return informer if informer is not None and informer.resource.version == resource.version else None

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for name, informer in self._informers.items():
                tasks.create_task(informer.run(), name=f"informer of {name}")

    async def wait_synced(self) -> None:
        for informer in list(self._informers.values()):
            await informer.wait_synced()


@dataclass(frozen=True, slots=True)
class Context:
    client: ApiClient
    informers: SharedInformers
    settings: ManagerSettings
    failing_addons: set[str] = field(default_factory=set)
    """The files and objects that the addon manager cannot apply."""
    _recorders: dict[str, EventRecorder] = field(default_factory=dict)

    def events(self, component: str) -> EventRecorder:
        """The recorder of one controller; its Events carry the component's name."""
        return self._recorders.setdefault(component, EventRecorder(self.client, component))

    def recorders(self) -> Iterable[EventRecorder]:
        return list(self._recorders.values())


def enqueue_all(controller: Controller, informer: Informer) -> None:
    """Enqueue an object's key whenever it is added, updated or deleted."""

    def updated(_: Object, new: Object) -> None:
        controller.enqueue(new)

    informer.add_handler(controller.enqueue, updated, controller.enqueue)


def retry_refused_pods(controller: Controller, context: Context) -> None:
    """End the backoff of a namespace's workloads when something changes that may have refused their Pods."""

    def retry(obj: Object) -> None:
        controller.queue.retry_namespace(key_of(obj).namespace)

    def namespace_updated(old: Object, new: Object) -> None:
        if level_of(old) != level_of(new):
            controller.queue.retry_namespace(name_of(new))

    def quota_updated(old: Object, new: Object) -> None:
        before, after = old.get("status") or {}, new.get("status") or {}
        used, now_used = before.get("used") or {}, after.get("used") or {}
        is_freed = any(parse_quantity(now_used.get(name, "0")) < parse_quantity(used[name]) for name in used)
        if is_freed or before.get("hard") != after.get("hard"):
            retry(new)

    context.informers.of(NAMESPACES).add_handler(on_update=namespace_updated)
    context.informers.of(named("resourcequotas")).add_handler(on_update=quota_updated, on_delete=retry)
    context.informers.of(named("limitranges")).add_handler(on_update=lambda _, new: retry(new), on_delete=retry)
    context.informers.of(SERVICE_ACCOUNTS).add_handler(retry)
