"""The checks behind /healthz, /livez and /readyz."""

import asyncio
from collections.abc import Callable

from cluster.apiserver.non_resource import health
from cluster.store.backend import StoreError
from cluster.store.cacher import Cacher

STORE_SECONDS = 2.0
_CACHE_HOOKS = (
    "generic-apiserver-start-informers",
    "start-apiextensions-informers",
    "start-apiextensions-controllers",
    "crd-informer-synced",
    "start-kube-aggregator-informers",
    "start-apiserver-admission-initializer",
    "start-kube-apiserver-admission-initializer",
)
"""Upstream's post-start hooks that wait for informers. Here the watch cache replaces all informers."""
_BOOTSTRAP_HOOKS = (
    "bootstrap-controller",
    "rbac/bootstrap-roles",
    "scheduling/bootstrap-system-priority-classes",
    "priority-and-fairness-config-producer",
    "priority-and-fairness-config-consumer",
    "priority-and-fairness-filter",
    "start-system-namespaces-controller",
    "start-service-ip-repair-controllers",
    "start-cluster-authentication-info-controller",
    "start-legacy-token-tracking-controller",
    "apiservice-registration-controller",
    "apiservice-status-available-controller",
    "apiservice-status-local-available-controller",
    "apiservice-status-remote-available-controller",
    "apiservice-discovery-controller",
    "apiservice-openapi-controller",
    "apiservice-openapiv3-controller",
    "kube-apiserver-autoregistration",
)
"""Upstream's post-start hooks whose objects the bootstrap creates, or whose tasks start when it ends."""


def own_checks(
    cacher: Cacher, has_booted: asyncio.Event, stopping: Callable[[], bool]
) -> dict[str, dict[str, health.Check]]:
    """Return the checks by endpoint and name."""

    async def etcd() -> str:
        try:
            async with asyncio.timeout(STORE_SECONDS):
                await cacher.read_revision()
        except (StoreError, TimeoutError) as error:
            return f"etcd is not responding: {error}"
        return ""

    async def booted() -> str:
        return "" if has_booted.is_set() else "not finished"

    async def cache() -> str:
        return "" if cacher.ready else "the watch cache has not synced yet"

    async def cache_loaded() -> str:
        # Like upstream's hooks, this stays true, so that a reload of the cache does not fail a liveness probe.
        return "" if has_booted.is_set() or cacher.ready else "not finished"

    async def shutdown() -> str:
        return "process is shutting down" if stopping() else ""

    live: dict[str, health.Check] = {
        "ping": health.ping,
        "log": health.ping,
        "etcd": etcd,
        "poststarthook/bootstrap": booted,
        **{f"poststarthook/{name}": cache_loaded for name in _CACHE_HOOKS},
        **{f"poststarthook/{name}": booted for name in _BOOTSTRAP_HOOKS},
        "autoregister-completion": booted,
    }
    ready: dict[str, health.Check] = {**live, "etcd-readiness": etcd, "informer-sync": cache, "shutdown": shutdown}
    return {"healthz": live, "livez": live, "readyz": ready}
