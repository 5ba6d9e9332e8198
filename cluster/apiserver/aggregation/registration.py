"""
Maintains an APIService for each locally served group version, so that clients can list all of them.

Built-in APIServices are created at bootstrap; the others are created and deleted with their CRDs. Every apiserver runs
this controller, and one that loses a race finds the work done on its next sync.
"""

import asyncio
import datetime as dt
import logging
from collections.abc import Awaitable, Iterable, Sequence

from cluster.api import resources
from cluster.apiserver.aggregation.api_services import (
    API_SERVICES,
    LOCAL,
    backend_of,
    desired_api_services,
    next_changes,
    with_availability,
)
from cluster.apiserver.queue_metrics import QueueMetrics
from cluster.apiserver.registry.bootstrap_objects import api_services
from cluster.apiserver.registry.registry import Registry
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound
from cluster.store.backend import StoreError

log = logging.getLogger(__name__)

_DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")
_RETRY_SECONDS = 1.0


class Registration:
    def __init__(self, registry: Registry, definitions: Sequence[Object] = ()) -> None:
        """`definitions` are CRDs that are served but not stored."""
        self._registry = registry
        self._definitions = definitions
        self._work = asyncio.Event()
        self.queue = QueueMetrics("APIServiceRegistrationController")
        for resource in (_DEFINITIONS, API_SERVICES):
            registry.kind(resource).cache.subscribe(lambda _: self._add(), self._add)

    def _add(self) -> None:
        self.queue.add()
        self._work.set()

    async def run(self) -> None:
        """Sync until cancelled, retrying failures. Must start after bootstrap."""
        built_in = {obj["metadata"]["name"] for obj in api_services()}
        at_start = {obj["metadata"]["name"] for obj in self._registry.list(API_SERVICES)}
        while True:
            self._work.clear()
            self.queue.take()
            try:
                done = await self._sync(built_in, at_start)
            except Exception:
                # One malformed object must not crash the server.
                log.exception("cannot sync APIServices; retrying when they change")
                done = True
            if not done:
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            at_start = set()
            await self._work.wait()

    async def _sync(self, built_in: Iterable[str], at_start: Iterable[str]) -> bool:
        present = {obj["metadata"]["name"]: obj for obj in self._registry.list(API_SERVICES)}
        served = ((resource.group, resource.version) for resource in resources.ALL)
        wanted = desired_api_services([*self._definitions, *self._registry.list(_DEFINITIONS)], served)
        changes = next_changes(present, wanted, built_in, at_start)
        done = True
        for obj in changes.create:
            done &= await self._try_write(obj["metadata"]["name"], self._registry.create(API_SERVICES, obj))
        for obj in changes.update:
            done &= await self._try_write(obj["metadata"]["name"], self._registry.update(API_SERVICES, obj))
        for name in changes.delete:
            done &= await self._try_write(name, self._registry.delete(API_SERVICES, "", name))
        for name, obj in present.items():
            changed = None if backend_of(obj) else with_availability(obj, LOCAL, dt.datetime.now(dt.UTC))
            if changed is not None and name not in changes.delete:
                done &= await self._try_write(name, self._registry.update(API_SERVICES, changed, "status"))
        return done

    @staticmethod
    async def _try_write(name: str, writing: Awaitable[object]) -> bool:
        try:
            await writing
        except (AlreadyExists, Conflict, NotFound):
            return True  # another apiserver wrote first; its change triggers the next sync
        except (ApiError, StoreError, TimeoutError) as error:
            log.warning("APIService %s: %s", name, error)
            return False
        return True
