"""
Carries fences to one member, and its announcements of maintenance to the federation. It is part of the member's sync.

It makes no requests while the member has no application's data and no fence.
"""

import asyncio
import contextlib
import logging
import secrets
from collections.abc import Awaitable, Callable

import msgspec
from msgspec.structs import replace

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, utc_now
from cluster.data.leases import fences, maintenance
from cluster.data.leases.fences import Fence, config_map_with, fences_in
from cluster.data.leases.timers import SHORT, timers_of
from cluster.data.repositories import bucket
from cluster.machinery.objects import Key, Object, annotations_of
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.resources import CLUSTERS
from federation.applications.fencing.application import fence_for
from federation.applications.fencing.caches import Caches, followers, placed_data_of, schedule_ref
from federation.applications.fencing.grants import CONFIRMATION, Grant, grants_of, reports_of
from federation.applications.fencing.resumption import Resumption
from federation.applications.fencing.survey import FenceSurvey
from federation.membership.health import LEAVING
from federation.membership.ownership.mark import is_released

log = logging.getLogger(__name__)

ROUND_SECONDS, SURVEY_TIMEOUT = 10.0, 120.0
"""The timeouts of one round, and of one survey."""
CHECK_TIMEOUT = ROUND_SECONDS + 2 * bucket.TIMEOUT
"""Outlasts both requests of a check, so that a bucket which does not answer counts as one that is down."""
RETRY_SECONDS = 1.0
QUICK_RENEWALS = 3
"""The first renewals of a fence come this much faster, because no Pod starts before the third."""
DESCRIBE_SECONDS = 2.9
"""Seconds between comparisons of the fences with the applications' objects."""
MAINTENANCE_SECONDS = 2.0


class MemberLink:
    """Call `run` in a task. `blocked` returns why nothing may be written to the member."""

    def __init__(
        self, name: str, member: ApiClient, federation: ApiClient, caches: Caches, blocked: Callable[[], str]
    ) -> None:
        self._name, self._member, self._federation, self._caches = name, member, federation, caches
        self._blocked = blocked
        self._has_data, self._has_fences, self._needs_survey = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._survey, self._described = FenceSurvey(name, member, caches), -DESCRIBE_SECONDS
        self._resumption = Resumption(member)
        self._written: Object | None = None
        """The ConfigMap that the last round has stored. It saves the next one a read, unless that finds a conflict."""
        self._received: dict[str, float] = {}
        """When each announcement was first seen."""

    def cluster_changed(self, cluster: Object) -> None:
        status = cluster.get("status") or {}
        if grants := status.get("applications") or ():
            self._has_data.set()
        if status.get("fences") or any(grant.get("term") for grant in grants):
            self._has_fences.set()

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._repeat(self._confirm, self._has_fences))
            tasks.create_task(self._repeat(self._report_fences, self._needs_survey, SURVEY_TIMEOUT))
            tasks.create_task(self._repeat(self._resumption.check, self._resumption.is_due, CHECK_TIMEOUT))
            tasks.create_task(self._repeat(self._relay, self._has_data))

    async def _repeat(
        self, work: Callable[[], Awaitable[float | None]], is_needed: asyncio.Event, seconds: float = ROUND_SECONDS
    ) -> None:
        """Call `work` while it is needed. It returns the seconds until the next round, or None if nothing is left."""
        while await is_needed.wait():
            is_needed.clear()
            began = monotonic()
            pause: float | None = RETRY_SECONDS
            try:
                phase = ((self._caches.cluster(self._name) or {}).get("status") or {}).get("phase")
                if not self._blocked() and phase != LEAVING:
                    async with asyncio.timeout(seconds):
                        pause = await work()
            except (ApiError, TimeoutError) as error:
                log.debug("cannot sync the fences or announcements of cluster %s, retrying: %s", self._name, error)
            if pause is not None:
                await asyncio.sleep(max(pause / 3, began + pause - monotonic()))
                is_needed.set()

    async def _get(self, name: str) -> Object | None:
        return await get_or_none(self._member, resources.CONFIG_MAPS, name, fences.NAMESPACE)

    async def _delete(self, config_map: Object) -> None:
        metadata = config_map["metadata"]
        options = {"preconditions": {"resourceVersion": metadata["resourceVersion"]}}
        with contextlib.suppress(NotFound):
            await self._member.delete(
                resources.CONFIG_MAPS, metadata["name"], namespace=metadata["namespace"], options=options
            )

    async def _report(self, cluster: Object, field: str, entries: list[Object]) -> None:
        if entries != ((cluster.get("status") or {}).get(field) or []):
            change = {"status": {field: entries or None}}
            await self._federation.patch(CLUSTERS, self._name, change, subresource="status")

    # Fences.

    async def _confirm(self) -> float | None:
        """Write the fences to the member. The nodes rely on the order of the requests: see `Lease.record_counter`."""
        written, self._written = self._written, None
        stored = written or await self._get(fences.NAME)
        try:
            before = fences_in(stored)
        except ValueError as error:
            log.warning("cluster %s: %s", self._name, error)
            before = {}
        cluster = await self._record_and_read_grants(
            is_recorded=any(fence.timers is SHORT for fence in before.values())
        )
        grants, after = grants_of(cluster), dict[Key, Fence]()
        if is_described := monotonic() >= self._described + DESCRIBE_SECONDS:
            self._described = monotonic()
        self._survey.begin_round(grants)
        self._resumption.keep_only(grants)
        for key in () if is_released(cluster, utc_now()) else before.keys() | grants.keys():
            if fence := self._next_fence(before.get(key), grants.get(key), is_described=is_described):
                after[key] = fence
        if stored is not None and not after:
            await self._delete(stored)
        elif stored is None and after:
            await self._member.create(resources.CONFIG_MAPS, config_map_with(None, after.values()))
        elif after != before:
            self._written = await self._member.update(resources.CONFIG_MAPS, config_map_with(stored, after.values()))
        if self._survey.end_round(after, reports_of(cluster)):
            self._needs_survey.set()
        terms = {grant.term for grant in grants.values() if grant.term} | {fence.term for fence in after.values()}
        if not terms:
            return None
        is_new = self._survey.is_signing or any(0 < fence.renewals < QUICK_RENEWALS for fence in after.values())
        is_quick = is_new or self._resumption.is_waiting
        return min(timers_of(term).renewal for term in terms) / (QUICK_RENEWALS if is_quick else 1)

    async def _record_and_read_grants(self, *, is_recorded: bool) -> Object:
        """Return the Cluster. `is_recorded` writes to it, so that a withdrawal shows when a confirmation began."""
        if not is_recorded:
            return await self._federation.get(CLUSTERS, self._name)
        change = {"status": {CONFIRMATION: secrets.token_hex(8)}}
        return await self._federation.patch(CLUSTERS, self._name, change, subresource="status")

    def _next_fence(self, old: Fence | None, grant: Grant | None, *, is_described: bool) -> Fence | None:
        if grant is None:
            return old if old is not None and self._survey.is_needed(old) else None
        if not grant.term:
            return None
        schedule = self._caches.template(schedule_ref(grant.key))
        if grant.withdrawn or schedule is None:
            return replace(old, pauses=old.pauses + 1) if old and grant.only_nodes else old
        if old is None:
            self._resumption.begin(grant.key)
        elif not self._resumption.allows(replace(old, term=grant.term, region=grant.region)):
            return old
        if old is not None and (old.term, old.region) == (grant.term, grant.region) and not is_described:
            new = replace(old, challenge="")
        else:
            new = fence_for(
                grant, schedule, followers(self._caches, grant.key), placed_data_of(self._caches, grant.key)
            )
            new = replace(new, region=grant.region)
            if old is not None:
                new = replace(new, witness=old.witness, nodes=old.nodes if old.term == new.term else ())
        fence = self._survey.completed(replace(new, seal=grant.seal), old) or old
        return fence and replace(fence, renewals=old.renewals + 1 if old else 1)

    async def _report_fences(self) -> None:
        """Run a survey, and write its reports to the Cluster. The next confirmation asks again if that is due."""
        reports = await self._survey.run()
        await self._report(self._caches.cluster(self._name) or {}, "fences", [report.as_json() for report in reports])

    # Maintenance.

    async def _relay(self) -> float | None:
        stored, cluster = await self._get(maintenance.NAME), self._caches.cluster(self._name) or {"metadata": {}}
        if not grants_of(cluster) or is_released(cluster, utc_now()):
            if stored is not None:
                await self._delete(stored)
            await self._report(cluster, "maintenance", [])
            return None
        if stored is None:
            metadata = {"namespace": maintenance.NAMESPACE, "name": maintenance.NAME}
            stored = await self._member.create(resources.CONFIG_MAPS, {"metadata": metadata})
        announced, now = maintenance.announcements_in(stored), monotonic()
        self._received = {entry.id: self._received.get(entry.id, now) for entry in announced.values()}
        expired = {
            announcer for announcer, entry in announced.items() if now > self._received[entry.id] + entry.seconds
        }
        current = [entry for announcer, entry in announced.items() if announcer not in expired]
        longest = sorted(current, key=lambda entry: -self._received[entry.id] - entry.seconds)
        await self._report(cluster, "maintenance", msgspec.to_builtins(longest[: maintenance.MAX_ANNOUNCEMENTS]))
        received = " ".join(entry.id for entry in current)
        if expired or received != annotations_of(stored).get(maintenance.RECEIVED, ""):
            metadata = {"resourceVersion": stored["metadata"]["resourceVersion"]}
            change = {
                "metadata": {**metadata, "annotations": {maintenance.RECEIVED: received or None}},
                "data": dict.fromkeys(expired),
            }
            await self._member.patch(resources.CONFIG_MAPS, maintenance.NAME, change, namespace=maintenance.NAMESPACE)
        return MAINTENANCE_SECONDS
