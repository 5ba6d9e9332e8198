"""Leads a maintenance window: observes the cluster, stores the next step, and cordons and drains Nodes."""

import dataclasses
import datetime as dt
import logging
import secrets
from collections.abc import Sequence

from msgspec.structs import replace

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, unix_time, utc_now
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.maintenance import cordons, health
from cluster.maintenance.decide import JOB_SECONDS, Observed, Stop, advance, begin, halt, reboot_limit
from cluster.maintenance.drain import Drain
from cluster.maintenance.drain_rules import DRAIN_SECONDS, is_only_node
from cluster.maintenance.handshake import NOTICE_SECONDS, Handshake
from cluster.maintenance.permission import NAME, NAMESPACE, REQUEST, STOPPED, refusal_in, request_in
from cluster.maintenance.records import (
    PROGRESS,
    Phase,
    Progress,
    Turn,
    encode,
    is_halted,
    progress_in,
    request_of,
    window_in,
)
from cluster.maintenance.replica_rules import awaited_replica
from cluster.maintenance.replicas import read_replicated_claims
from cluster.maintenance.window import Window
from cluster.maintenance.workloads import read_application_faults

log = logging.getLogger(__name__)

ANNOUNCER = "window"


class Coordinator:
    """
    Each step is stored before it takes effect, so another leader can continue at any point.

    Only the time limits and the drain are in memory. A new leader begins them again, and so never compares two clocks.
    """

    def __init__(self, client: ApiClient) -> None:
        self._client, self._handshake = client, Handshake(client, ANNOUNCER)
        self._turn: Turn | None = None
        self._drain: Drain | None = None
        self._phase_since = self._healthy_since = self._obstructed_since = monotonic()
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
            self._turn, self._drain = progress.turn, None
            self._phase_since = self._obstructed_since = monotonic()
        if is_halted(stored):
            await self._save(stored, halt(progress))
        elif progress.failed_host:  # a person has resumed the window
            await self._save(stored, replace(progress, failed_host=""))
        elif progress.is_active:
            self._may_have_cordon = True
            seen = await self._act_and_observe(stored, window, is_open=opened_at == progress.opened_at)
            following = advance(progress, seen, secrets.token_hex(6))
            if isinstance(following, Stop):
                self._handshake = Handshake(self._client, ANNOUNCER)  # the announcement lasts until it expires
                await self._save(stored, halt(replace(progress, failed_host=following.host)), stop=following.why)
            else:
                await self._save(stored, following)
            return
        elif opened_at not in ("", progress.opened_at) and not _is_new(stored):
            await self._save(stored, begin(progress, opened_at))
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
        host, phase = (turn.host, turn.phase) if turn else ("", None)
        is_cordoned = phase in (Phase.DRAINING, Phase.REBOOTING) and not is_only_node(nodes)
        await self._cordon_only(host if is_cordoned else "", nodes)
        reports, faults = health.recent_reports(stored, nodes, unix_time()), await read_application_faults(self._client)
        host_fault, report = next(health.host_faults(nodes, reports), ""), reports.get(host)
        if host_fault or faults:
            self._healthy_since = monotonic()
        if not (obstacle := host_fault or (report.reboot_obstacle if report else "")):
            self._obstructed_since = monotonic()
        seen = Observed(
            window=window,
            is_open=is_open,
            reports=reports,
            host_fault=host_fault,
            application_fault=str(faults[0]) if faults else "",
            refusal=refusal_in(stored),
            seconds_in_phase=monotonic() - self._phase_since,
            seconds_healthy=monotonic() - self._healthy_since,
            seconds_obstructed=monotonic() - self._obstructed_since,
            reboot_obstacle=obstacle,
            awaited_replica="" if turn else awaited_replica(await read_replicated_claims(self._client)),
        )
        is_ready = phase is Phase.DRAINING or (phase is Phase.CHECKING and not faults)
        if not (is_open and is_ready) or obstacle or seen.refusal or seen.other_work:
            return seen
        if not await self._handshake.confirm(stored, f"the maintenance window reboots {host}", reboot_limit(window)):
            return dataclasses.replace(seen, is_confirmation_late=self._handshake.is_late)
        seen = dataclasses.replace(seen, is_confirmed=True)
        return await self._drained(seen, host, evicts=is_cordoned) if phase is Phase.DRAINING else seen

    async def _drained(self, seen: Observed, host: str, *, evicts: bool) -> Observed:
        """Take a step of the drain, and add its state."""
        if self._drain is None:
            job_seconds = min(JOB_SECONDS, seen.window.seconds_left(utc_now()) / 2)
            self._drain = Drain(self._client, host, seconds=DRAIN_SECONDS, job_seconds=job_seconds, evicts=evicts)
        obstacle, drain = await self._drain.step(), self._drain
        return dataclasses.replace(
            seen, drain_obstacle=obstacle, is_drain_overdue=drain.is_overdue, losses=drain.losses
        )

    async def _cordon_only(self, host: str, nodes: Sequence[Object]) -> None:
        """Cordon this Node, and undo the window's other cordons. A Node that someone else has cordoned stays so."""
        for node in nodes:
            if name_of(node) == host:
                if not node["spec"].get("unschedulable"):
                    await cordons.cordon_for(self._client, host, cordons.FOR_WINDOW)
            elif annotations_of(node).get(cordons.CORDONED_FOR) == cordons.FOR_WINDOW:
                await cordons.undo_cordon(self._client, name_of(node))

    async def _save(self, stored: Object, progress: Progress, stop: str = "") -> None:
        if progress == (before := progress_in(stored)):
            return
        if before.turn and progress.turn is None and not stop:
            await self._handshake.end()
        metadata: Object = {"resourceVersion": stored["metadata"]["resourceVersion"]}
        if stop:
            metadata["annotations"] = {STOPPED: stop}
        data: dict[str, str | None] = {PROGRESS: encode(progress)}
        present, wanted = request_in(stored), request_of(progress, window_in(stored))
        # A command holds the hosts' locks while it runs. If a turn can begin, its request is left from a killed one.
        if present and present.is_command and progress.turn is None:
            wanted = present
        if not (present and wanted and (present.id, present.is_command) == (wanted.id, wanted.is_command)):
            data[REQUEST] = encode(wanted) if wanted else None
        await self._client.patch(resources.CONFIG_MAPS, NAME, {"metadata": metadata, "data": data}, namespace=NAMESPACE)
        log.info("maintenance window: %s", stop or encode(progress))


def _is_new(stored: Object) -> bool:
    created = stored["metadata"].get("creationTimestamp")
    return bool(created) and abs(utc_now() - dt.datetime.fromisoformat(created)).total_seconds() < NOTICE_SECONDS
