"""Propagation in pull mode: one member sync that reads from the federation and writes to the local cluster."""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence

from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ApiError
from federation.agent.placed_secrets import PlacedSecrets
from federation.agent.placement_status import AgentReporter
from federation.api.resources import CLUSTERS
from federation.caches.templates import Templates
from federation.controllers.member_sync.controller import RESTART
from federation.controllers.member_sync.member_sync import MemberSync
from federation.controllers.member_sync.sources import Sources, informers

POLL_SECONDS = 2.0  # seconds between checks of the sync's conditions
REVISION_SECONDS = 5.0  # seconds between checks of the store's revision
ClusterWatcher = Callable[[Informer], Coroutine[None, None, None]]
log = logging.getLogger(__name__)


class _OutdatedCachesError(Exception):
    """The federation's store was restored or has been recovered, and the caches may have missed that."""


async def propagate(
    reading: ApiClient, writing: ApiClient, member: ApiClient, cluster: str, watchers: Sequence[ClusterWatcher]
) -> None:
    """
    Run propagation until cancelled.

    A watch that resumes at a resourceVersion of the previous store never reports what a restore has undone. All caches
    are therefore rebuilt when a restore is detected, and again before writes resume.

    Args:
        reading: Federation client with enough connections for one watch per kind and per placed Secret.
        writing: Federation client for status updates.
        watchers: The other tasks that read Clusters. They restart with each new informer.
    """
    is_restored = False

    def on_restore(is_held: bool) -> None:
        nonlocal is_restored
        if not (is_held and is_restored):
            is_restored = is_held
            raise _OutdatedCachesError

    while True:
        try:
            await _propagate(reading, writing, member, cluster, watchers, on_restore=on_restore)
        except* _OutdatedCachesError:
            log.info("the federation's store was restored; reading it again")


async def _propagate(
    reading: ApiClient,
    writing: ApiClient,
    member: ApiClient,
    cluster: str,
    watchers: Sequence[ClusterWatcher],
    *,
    on_restore: Callable[[bool], None],
) -> None:
    read, clusters = informers(reading), Informer(reading, CLUSTERS)

    def informer_of(resource: Resource, managed_fields: bool) -> Informer:
        if resource.qualified == "secrets":
            return PlacedSecrets(reading, read["placements"], cluster)
        return Informer(reading, resource, managed_fields=managed_fields)

    templates = Templates(reading, informer_of)
    sources = Sources(templates, clusters=clusters, **read)
    reporter = AgentReporter(writing, cluster, sources)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(templates.run(), name="templates")
        for informer in (clusters, *read.values()):
            tasks.create_task(informer.run(), name=informer.resource.qualified)
        for watch in watchers:
            tasks.create_task(watch(clusters))
        tasks.create_task(reporter.run(), name="reports")
        tasks.create_task(_until_store_goes_back(reading, cluster), name="revision")
        await sources.wait_synced()
        while True:
            sync = MemberSync(cluster, member, sources, reporter, on_restore)
            reporting = tasks.create_task(_report_conditions(writing, cluster, sync, clusters), name="conditions")
            try:
                await sync.run()
            except* _OutdatedCachesError:
                raise
            except* Exception:
                log.exception("the sync failed; restarting it")
            finally:
                reporting.cancel()
            await asyncio.sleep(RESTART)


async def _until_store_goes_back(federation: ApiClient, cluster: str) -> None:
    """Raise _OutdatedCachesError after a restore. The sync notices only one that undoes a write to this member."""
    latest = 0
    while True:
        try:
            page = await federation.list(CLUSTERS, field_selector=f"metadata.name={cluster}", metadata_only=True)
        except ApiError as error:
            log.debug("cannot read the store's revision: %s", error)
        else:
            if (revision := int(page["metadata"]["resourceVersion"])) < latest:
                raise _OutdatedCachesError
            latest = revision
        await asyncio.sleep(REVISION_SECONDS)


async def _report_conditions(federation: ApiClient, cluster: str, sync: MemberSync, clusters: Informer) -> None:
    """Report the sync's cluster-wide conditions whenever they change, until cancelled."""
    while True:
        conditions = [
            {"type": condition.type, "reason": condition.reason, "message": condition.message}
            for condition in sync.conditions
        ]
        status = (clusters.get(Key("", cluster)) or {}).get("status") or {}
        if conditions != (status.get("agentConditions") or []):
            try:
                change = {"status": {"agentConditions": conditions}}
                await federation.patch(CLUSTERS, cluster, change, subresource="status")
            except ApiError as error:
                log.warning("cannot report the agent's conditions: %s", error)
        await asyncio.sleep(POLL_SECONDS)
