"""Checks for problems again and again, and gives the one list to the API, the metric and the receivers."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence

from msgspec.structs import astuple

from cluster.client.informer import Informer
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, unix_time
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import from_unix
from cluster.notifications import tracking
from cluster.notifications.listing import RENEW_SECONDS, Listing
from cluster.notifications.notifier import Notifier
from cluster.problems import Findings, Problem, Ref
from cluster.process.supervision import restart_on_error
from cluster.waiting import Wait

log = logging.getLogger(__name__)

PASS_SECONDS = 5.0
SHORTEST_PAUSE = 1.0
_PAUSE_FACTOR = 20
"""While objects keep changing, the passes take at most a twentieth of a core."""

PROBLEM = Gauge(
    "hanse_problem",
    "1 for each problem that is not acknowledged. Its state is pending, firing once it is sent, or explained.",
    ("reason", "cause", "severity", "kind", "namespace", "name", "check", "state"),
)
LAST_CHECK = Gauge("hanse_problem_check_timestamp_seconds", "When the checks for problems last ran.")


class Reporter:
    """
    Runs in the leader of a cluster's or a federation's controller managers.

    Args:
        secrets: An informer that has the Secret with the receivers. The caller runs it.
        namespace: Of that Secret.
        source: Names the cluster or federation in messages.
    """

    def __init__(
        self, client: ApiClient, secrets: Informer, namespace: str, source: str, find: Callable[[], Awaitable[Findings]]
    ) -> None:
        self._find, self._listing = find, Listing(client)
        self._notifier = Notifier(client, secrets, namespace, source, self._unacknowledged)
        self._tracked: tracking.Tracked = {}
        self._findings, self._time = Findings([]), 0.0
        self._changed, self._checked = asyncio.Event(), asyncio.Event()
        self._exported: set[tuple[str, ...]] = set()

    @property
    def shown(self) -> Sequence[Problem]:
        """The problems that the last pass has shown, or that the previous leader has listed."""
        return [seen.shown for seen in self._tracked.values() if seen.shown]

    def wake(self) -> None:
        """Start the next pass early, because an object has changed."""
        self._changed.set()

    async def run(self) -> None:
        """Run until cancelled. Each surface has its own task, so a slow one does not delay the others."""
        if error := await Wait(RENEW_SECONDS).last_obstacle(self._resume):
            log.warning("cannot read the list of problems, so each one has its grace again: %s", error)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(restart_on_error("problems", self._check, PASS_SECONDS))
            await self._checked.wait()
            tasks.create_task(restart_on_error("list of problems", self._list, PASS_SECONDS))
            await self._notifier.run()

    async def _resume(self) -> str:
        """Continue the previous leader's list, or return why not. A list that cannot be read must stop no message."""
        try:
            async with asyncio.timeout(PASS_SECONDS):
                self._tracked = tracking.resumed(await self._listing.load(), unix_time())
        except (ApiError, TimeoutError, ValueError) as error:
            return str(error) or "the request timed out"
        return ""

    async def _check(self) -> None:
        while True:
            self._changed.clear()
            now, began = unix_time(), monotonic()
            findings = await self._find()
            self._tracked = tracking.advance(self._tracked, findings, now)
            self._findings, self._time = Findings(tracking.shown_in(self._tracked, now), findings.unchecked), now
            self._export(await self._unacknowledged())
            self._checked.set()
            pause = min(max(SHORTEST_PAUSE, (monotonic() - began) * _PAUSE_FACTOR), PASS_SECONDS)
            await asyncio.sleep(pause)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PASS_SECONDS - pause):
                    await self._changed.wait()

    async def _list(self) -> None:
        while True:
            await self._checked.wait()
            self._checked.clear()
            try:
                await self._listing.write(*self._findings, from_unix(int(self._time)))
            except (ApiError, TimeoutError) as error:
                log.warning("cannot list the problems: %s", error)
                await asyncio.sleep(PASS_SECONDS)

    async def _unacknowledged(self) -> Findings:
        """Return what needs attention. A single check that cannot run is a problem, and so stops no heartbeat."""
        today = from_unix(int(self._time)).date()
        problems = [self._listing.acknowledged(each, today) for each in self._findings.problems]
        is_stale = unix_time() - self._time > 2 * RENEW_SECONDS
        return Findings([each for each in problems if not each.acknowledged], ["all"] if is_stale else [])

    def _export(self, findings: Findings) -> None:
        series: set[tuple[str, ...]] = set()
        for each in findings.problems:
            about = each.about or Ref("", name=each.subject)
            state = "explained" if each.is_explained else "firing" if tracking.is_due(each, self._time) else "pending"
            series.add((each.reason, each.cause, each.severity.value, *astuple(about), each.check, state))
        for labels in self._exported - series:
            PROBLEM.forget(*labels)
        for labels in series:
            PROBLEM.set(1, *labels)
        self._exported = series
        LAST_CHECK.set(self._time)
