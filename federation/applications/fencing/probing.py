"""Decides when the federation probes an application, and whether its silence shows that it is down."""

import asyncio
import datetime as dt
import logging
from collections.abc import Callable

from msgspec.structs import replace

from cluster.clock import monotonic, utc_now
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time, parse_time
from federation.applications.decisions.gate import Replacement
from federation.applications.fencing.answers import Answers
from federation.applications.fencing.lease_state import LeaseState
from federation.applications.fencing.withdrawal import is_recent_answer

log = logging.getLogger(__name__)

DOUBTED_SECONDS, HEALTHY_SECONDS = 2.0, 15.0
"""Seconds between the probes of an application that may be down, and of any other one with a lease."""
_STORED_SECONDS = 30
"""The stored time of an answer is rounded down to this, so that one write to a Cluster serves all its applications."""


class Probing:
    """Call `run` in a task. `answers` has the results, and the grant says whether a silence is evidence."""

    def __init__(self, state: LeaseState, answers: Answers, replacement: Callable[[], Replacement]) -> None:
        self._state, self._answers, self._replacement = state, answers, replacement
        self._has_work, self._next_probe = asyncio.Event(), 0.0
        self._doubted_since: dt.datetime | None = None

    def wake(self) -> None:
        """Let `run` continue if a probe is due."""
        if self._state.may_be_down(self._replacement()) or self._is_routine_probe_due():
            self._has_work.set()

    def _is_routine_probe_due(self) -> bool:
        return bool(self._state.grant.term) and monotonic() >= self._next_probe

    async def run(self) -> None:
        """Run until cancelled."""
        while await self._has_work.wait():
            self._has_work.clear()
            is_doubted = self._state.may_be_down(self._replacement())
            self._doubted_since = (self._doubted_since or self._doubt_began()) if is_doubted else None
            if self._state.has_left:
                self._answers.forget()
            elif is_doubted or self._is_routine_probe_due():
                await self._probe(is_doubted=is_doubted)
            if is_doubted:
                self._has_work.set()  # the round after the last doubt forgets the results
                await asyncio.sleep(DOUBTED_SECONDS)
            else:
                self._answers.forget()

    def _doubt_began(self) -> dt.datetime:
        """Return when this leader or an earlier one has noticed the outage."""
        return min([utc_now(), *map(parse_time, self._state.outage_times)])

    async def _probe(self, *, is_doubted: bool) -> None:
        self._next_probe = (monotonic() // HEALTHY_SECONDS + 1) * HEALTHY_SECONDS
        try:
            await self._answers.check(is_doubted=is_doubted)
        except (ApiError, OSError) as error:
            log.warning("cannot probe the application of %s: %s", self._state.schedule, error)
            self._answers.forget()
        else:
            self._record_answer(self._answers.last_answer)

    def _record_answer(self, time: dt.datetime | None) -> None:
        stored = ""
        if time and self._state.grant.term and is_recent_answer(time, self._doubted_since or utc_now()):
            stored = format_time(time - dt.timedelta(seconds=time.second % _STORED_SECONDS))
        self._state.grant = replace(self._state.grant, probed=bool(stored), answered=stored)
