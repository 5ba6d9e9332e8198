"""The graph of a small world's states. Each step is computed once, however many histories lead to it."""

import re
from collections.abc import Iterator
from functools import cached_property

from cluster.data.safeguards import Safeguard
from federation.api.records.operation import Type
from federation.applications.status.summary import PROTECTED, holds_at, verdict_on
from tests.federations.small_worlds.clock import TICK, time_of
from tests.federations.small_worlds.events import Happening, happenings, run_operations
from tests.federations.small_worlds.federation import Federation
from tests.federations.small_worlds.fingerprints import fingerprint_of

_WAITS = (TICK, TICK, 300, 700)
"""A state is at rest if none of these waits changes it. Together they outlast every timer."""


class State:
    def __init__(self, federation: Federation, known: dict[tuple, "State"]) -> None:
        self.federation, self._known, self._branches = federation, known, {}
        sites, now, operations = federation.sites.values(), federation.now, federation.operations
        self.serving = next((site for site in sites if site.serves(now)), None)
        self.running = [
            f"{name} runs in {site.name}" for site in sites for name in sorted(site.assigned) if site.runs(name, now)
        ]
        self.has_two_writers = all(any(site.runs(name, now) for name in site.assigned) for site in sites)
        self.is_requested = bool(federation.wants_turn or (federation.turn and federation.turn.is_active)) or any(
            each.spec.type != Type.FAILOVER for each in operations
        )
        self.waives_fencing = any(Safeguard.FENCING in each.spec.waived for each in operations)
        self.holds = [hold for each in federation.namespaces.values() for hold in each.state.holds]

    def __str__(self) -> str:
        operations = [f"{each.spec.type} {each.status.stage or 'is new'}" for each in self.federation.operations]
        turn = [f"turn {self.federation.turn.phase}"] if self.federation.turn else []
        return "; ".join((*self.running, *turn, *operations, *(hold.reason for hold in self.holds)))

    @cached_property
    def is_protected(self) -> bool:
        states, now = [each.state for each in self.federation.namespaces.values()], time_of(self.federation.now)
        return all(verdict_on(state, holds_at(state, now)) == PROTECTED for state in states)

    @property
    def advice(self) -> str:
        """The first command that a hold names, in its field or in its message."""
        named = (each for hold in self.holds for each in (hold.command, *re.findall("`(.*?)`", hold.message)))
        return next(filter(None, named), "")

    def _find(self, federation: Federation, fingerprint: tuple) -> "State":
        if fingerprint not in self._known:
            self._known[fingerprint] = State(federation, self._known)
        return self._known[fingerprint]

    @cached_property
    def happenings(self) -> list[Happening]:
        return list(happenings(self.federation))

    def after(self, event: Happening) -> "State":
        if event.name not in self._branches:
            event.apply(federation := self.federation.copy())
            federation.note_writes()
            self._branches[event.name] = self._find(federation, fingerprint_of(federation))
        return self._branches[event.name]

    @cached_property
    def following(self) -> tuple["State", int]:
        """The next state that the world reaches by itself, and the seconds until then. At rest, it is this one."""
        own = fingerprint_of(self.federation)
        for federation in self._steps(own):
            if (fingerprint := fingerprint_of(federation)) != own:
                return self._find(federation, fingerprint), federation.now - self.federation.now
        return self, sum(_WAITS)

    def _steps(self, own: tuple) -> Iterator[Federation]:
        """Yield the federation after a step of the operations, and then after each wait."""
        federation = self.federation.copy()
        for seconds in (0, *_WAITS):
            if seconds:
                federation.wait(seconds)
            if federation.operations and (not seconds or fingerprint_of(federation) == own):
                run_operations(federation)
            yield federation
