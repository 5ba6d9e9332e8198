"""Leads a maintenance window: observes the cluster, stores the next step, and cordons and drains Nodes."""

import asyncio
import datetime as dt
import logging
import secrets
from collections.abc import Sequence

from msgspec.structs import replace

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, unix_time, utc_now
from cluster.fencing import maintenance as announcements
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.maintenance import drain, health
from cluster.maintenance.decide import Observed, Stop, advance, finish, halt, reboot_limit
from cluster.maintenance.permission import NAME, NAMESPACE, REQUEST, STOPPED, Request, refusal_in
from cluster.maintenance.records import PROGRESS, Phase, Progress, Turn, encode, is_halted, progress_in, window_in
from cluster.maintenance.window import Window

log = logging.getLogger(__name__)

ANNOUNCER = "window"
RECEIPT_SECONDS = 60.0
NEW_SECONDS = 45.0
"""How long a window that has just been set does not open, so that a federation can first ask to be consulted."""
_WORKLOADS = ("deployments.apps", "statefulsets.apps", "daemonsets.apps", "poddisruptionbudgets.policy")


class Coordinator:
    """
    Each step is stored before it takes effect, so another leader can continue at any point.

    Only the time limits are in memory. A new leader counts them again, and so never compares two clocks.
    """

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._turn: Turn | None = None
        self._phase_since = self._healthy_since = monotonic()
        self._may_have_cordon = False
        self._has_started = False

    async def step(self) -> None:
        """Take at most one step. Raises ApiError, for example if someone else has changed the ConfigMap meanwhile."""
        if not self._has_started:  # the previous leader may have ended between two writes
            self._has_started = self._may_have_cordon = True
        stored = await get_or_none(self._client, resources.CONFIG_MAPS, NAME, NAMESPACE)
        if stored is None or (window := window_in(stored)) is None:
            await self.clean_up()
            return
        progress, opening = progress_in(stored), window.opened_at(utc_now())
        opened_at = opening.isoformat() if opening else ""
        if progress.turn != self._turn:
            self._turn, self._phase_since = progress.turn, monotonic()
        if is_halted(stored):
            await self._save(stored, window, await self._announced(window, progress, halt(progress)))
        elif progress.failed_host:  # a person has resumed the window
            await self._save(stored, window, replace(progress, failed_host=""))
        elif progress.is_active:
            self._may_have_cordon = True
            seen = await self._act_and_observe(stored, window, is_open=opened_at == progress.opened_at)
            following = advance(progress, seen, secrets.token_hex(6))
            if isinstance(following, Stop):
                await self._save(
                    stored, window, halt(replace(progress, failed_host=following.host)), stop=following.why
                )
            else:
                await self._save(stored, window, await self._announced(window, progress, following))
            return
        elif opened_at not in ("", progress.opened_at) and not _is_new(stored):
            await self._save(stored, window, Progress(opened_at, is_active=True))
        await self.clean_up()

    async def clean_up(self) -> None:
        """Undo any cordon of a window that has ended, stopped or been removed. Raises ApiError."""
        if self._may_have_cordon:
            await self._cordon_only("", await self._nodes())
            self._may_have_cordon = False

    async def _nodes(self) -> Sequence[Object]:
        return list((await self._client.list(resources.NODES))["items"])

    async def _act_and_observe(self, stored: Object, window: Window, *, is_open: bool) -> Observed:
        nodes, turn = await self._nodes(), self._turn
        host, phase = (turn.host, turn.phase) if turn and not drain.is_only_node(nodes) else ("", None)
        await self._cordon_only(host if phase in (Phase.DRAINING, Phase.REBOOTING) else "", nodes)
        reports = health.recent_reports(stored, nodes, unix_time())
        host_fault, application_fault = next(health.host_faults(nodes, reports), ""), await self._application_fault()
        if host_fault or application_fault:
            self._healthy_since = monotonic()
        obstacle = ""
        if is_open and not host_fault and phase is Phase.DRAINING:
            obstacle = await drain.why_not_evictable(self._client, host) or await drain.evict_all(self._client, host)
        return Observed(
            window=window,
            is_open=is_open,
            reports=reports,
            host_fault=host_fault,
            application_fault=application_fault,
            refusal=refusal_in(stored),
            eviction_obstacle=obstacle,
            seconds_in_phase=monotonic() - self._phase_since,
            seconds_healthy=monotonic() - self._healthy_since,
        )

    async def _application_fault(self) -> str:
        for resource in map(resources.named, _WORKLOADS):
            objects = (await self._client.list(resource))["items"]
            if fault := next(health.application_faults(resource.kind, objects), ""):
                return fault
        return ""

    async def _cordon_only(self, host: str, nodes: Sequence[Object]) -> None:
        """Cordon this Node, and undo the window's other cordons. A Node that someone else has cordoned stays so."""
        for node in nodes:
            if name_of(node) == host:
                if not node["spec"].get("unschedulable"):
                    await drain.cordon_for(self._client, host, drain.FOR_WINDOW)
            elif annotations_of(node).get(drain.CORDONED_FOR) == drain.FOR_WINDOW:
                await drain.undo_cordon(self._client, name_of(node))

    async def _announced(self, window: Window, progress: Progress, following: Progress) -> Progress:
        """Return the progress to store. A drain waits until the federation knows of it, so that nothing fails over."""
        turn = following.turn
        if progress.turn and turn is None:
            await announcements.end(self._client, ANNOUNCER)
        if turn is None or turn == progress.turn or turn.phase not in (Phase.DRAINING, Phase.REBOOTING):
            return following
        reason, seconds = (
            f"the maintenance window reboots {turn.host}",
            max(announcements.SECONDS, reboot_limit(window)),
        )
        if announcement := await announcements.announce(self._client, ANNOUNCER, reason, int(seconds)):
            try:
                async with asyncio.timeout(RECEIPT_SECONDS):
                    await announcements.wait_received(self._client, announcement)
            except TimeoutError:
                return finish(progress, f"The federation did not confirm the announced reboot of {turn.host}.")
        return following

    async def _save(self, stored: Object, window: Window, progress: Progress, stop: str = "") -> None:
        if progress == progress_in(stored):
            return
        metadata: Object = {"resourceVersion": stored["metadata"]["resourceVersion"]}
        if stop:
            metadata["annotations"] = {STOPPED: stop}
        request = encode(Request(progress.request, window.reboot_seconds)) if progress.request else None
        change = {"metadata": metadata, "data": {PROGRESS: encode(progress), REQUEST: request}}
        await self._client.patch(resources.CONFIG_MAPS, NAME, change, namespace=NAMESPACE)
        log.info("maintenance window: %s", stop or encode(progress))


def _is_new(stored: Object) -> bool:
    created = stored["metadata"].get("creationTimestamp")
    return bool(created) and abs(utc_now() - dt.datetime.fromisoformat(created)).total_seconds() < NEW_SECONDS
