"""Decides when the federation probes an application: while it may be down, and until it has answered once."""

import asyncio
import logging
from collections.abc import Callable

from msgspec.structs import replace

from cluster.clock import monotonic
from cluster.machinery.status_errors import ApiError
from federation.failover.choice.gate import Replacement
from federation.failover.fencing.answers import Answers
from federation.failover.fencing.lease_state import LeaseState

log = logging.getLogger(__name__)

DOUBTED_SECONDS, HEALTHY_SECONDS = 2.0, 15.0
"""Seconds between the probes of an application that may be down, and of one that has never answered."""


class Probing:
    """Call `run` in a task. `answers` has the results."""

    def __init__(self, state: LeaseState, answers: Answers, replacement: Callable[[], Replacement]) -> None:
        self._state, self._answers, self._replacement = state, answers, replacement
        self._has_work, self._next_probe = asyncio.Event(), 0.0

    def wake(self) -> None:
        """Let `run` continue if a probe is due."""
        if self._state.may_be_down(self._replacement()) or self._is_first_answer_due():
            self._has_work.set()

    def _is_first_answer_due(self) -> bool:
        grant = self._state.grant
        return bool(grant.term) and not grant.probed and monotonic() >= self._next_probe

    async def run(self) -> None:
        """Run until cancelled."""
        while await self._has_work.wait():
            self._has_work.clear()
            is_doubted = self._state.may_be_down(self._replacement())
            if self._state.has_left:
                self._answers.forget()
            elif is_doubted or self._is_first_answer_due():
                await self._probe()
            if is_doubted:
                self._has_work.set()  # the round after the last doubt forgets the results
                await asyncio.sleep(DOUBTED_SECONDS)
            else:
                self._answers.forget()

    async def _probe(self) -> None:
        self._next_probe = monotonic() + HEALTHY_SECONDS
        try:
            if await self._answers.check() and self._state.grant.term:
                self._state.grant = replace(self._state.grant, probed=True)
        except (ApiError, OSError) as error:
            log.warning("cannot probe the application of %s: %s", self._state.schedule, error)
            self._answers.forget()
