"""Follows every history of a small world that has a few events, in any order and at any step, and checks the rules."""

import itertools
from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from federation.api.records.reasons import Reason
from tests.federations.small_worlds.events import TURN, Cause, Happening, has_faults, run_command
from tests.federations.small_worlds.federation import Federation
from tests.federations.small_worlds.states import State
from tests.federations.small_worlds.worlds import Standby, World

TWO_WRITERS = "there are two writers"
UNMARKED = "writes are left behind without a mark"
STOPPED = "a serving application is stopped without a request"
FALSE_PROMISE = "the application was Protected, and has not come back"
NOT_PROTECTED = "the application is not Protected again after all faults"
ENDLESS = "an operation or a turn outlasts all faults"
LEFT_DOWN = "a turn, which no person watches, leaves the application down"
REPEATED = "the federation repeats its steps for ever"
NO_ADVICE = "the application stays down, and the status names no command that helps"

_NOTICE_SECONDS = 60
"""The federation may still act on an outage for this long after its end."""
_COMMANDS = 4
"""How many commands in a row the status may need to bring the application back."""


class Moment(NamedTuple):
    """A state, and what the rules need to know about the history that has led to it."""

    state: State
    is_promised: bool = False
    """The only event since the application was Protected is the loss of a site or a node."""
    is_unfenced: bool = False
    has_served: int = 0
    """The seconds for which the application has served without a break or a request."""
    has_other_events: bool = False
    """Something else than a turn for maintenance has happened."""

    def after(self, event: Happening) -> "Moment":
        before, state = self.state, self.state.after(event)
        is_sound = event.cause is Cause.LOSS and before.following[0] is before and not has_faults(before.federation)
        has_served = self.has_served if state.serving and not state.is_requested else 0
        is_unfenced, is_other = self.is_unfenced or state.waives_fencing, self.has_other_events or event.name != TURN
        return Moment(state, is_sound and before.is_protected, is_unfenced, has_served, is_other)

    def following(self) -> "Moment":
        state, seconds = self.state.following
        is_left_alone = state.serving and self.state.serving and not self.state.is_requested
        return self._replace(
            state=state, has_served=min(self.has_served + seconds, _NOTICE_SECONDS) if is_left_alone else 0
        )


class Search:
    """
    Call `run`, and read `violations`. At rest, a history may always continue with a repair or a cancellation.

    A `deep` one has two faults or requests. Any other has one, and may be repaired or canceled at any step.
    """

    def __init__(self, world: World, *, deep: bool = False) -> None:
        self._world, self._deep, self.states = world, deep, {}
        self.violations: dict[str, str] = {}
        """For each broken rule, a history with the fewest events that breaks it."""
        self._causes: dict[Moment, tuple[Moment | None, str]] = {}
        *_, last = self._until_rest(Moment(State(Federation.of(world), self.states)))
        self.first = last._replace(has_served=_NOTICE_SECONDS)

    def run(self, until: str = "") -> "Search":
        """Search all histories, or only until this rule is broken."""
        layer = [(self.first, None, "at rest")]
        for left in range(1 + self._deep, -1, -1):
            pending, layer = deque(layer), []
            while pending and until not in self.violations:
                moment, *cause = pending.popleft()
                if moment in self._causes:
                    continue
                self._causes[moment] = cause
                self._check(moment)
                pending.append((moment.following(), moment, ""))
                may_answer = not self._deep or moment.state.following[0] is moment.state
                for event in moment.state.happenings:
                    if may_answer if event.cause is Cause.ANSWER else left:
                        (pending if event.cause is Cause.ANSWER else layer).append(
                            (moment.after(event), moment, event.name)
                        )
        return self

    def _until_rest(self, moment: Moment) -> Iterator[Moment]:
        """Yield the moments until the world is at rest, or is where it has been."""
        seen = set()
        while moment.state not in seen:
            seen.add(moment.state)
            yield moment
            moment = moment.following()

    def _report(self, rule: str, moment: Moment, *later: tuple[str, State]) -> None:
        if rule in self.violations:
            return
        steps, last = list(later), later[-1][1] if later else moment.state
        while moment is not None:
            before, cause = self._causes[moment]
            steps.insert(0, (cause, moment.state))
            moment = before
        lines = [line for line, _ in itertools.groupby(f"{cause:32} {state}" for cause, state in steps)]
        lines += [f"{hold.reason}: {hold.message} {hold.command}" for hold in last.holds]
        lines += [
            f"{ended.spec.type} {ended.status.result}: {ended.status.message}"
            for ended in [last.federation.last]
            if ended
        ]
        self.violations[rule] = "\n  ".join((rule, *lines))

    def _check(self, moment: Moment) -> None:
        state, (following, _) = moment.state, moment.state.following
        federation, site = state.federation, state.serving
        if state.has_two_writers and not moment.is_unfenced:
            self._report(TWO_WRITERS, moment)
        if federation.has_unmarked_writes:
            self._report(UNMARKED, moment)
        # Nodes that reach neither the federation nor the bucket stop by design.
        can_renew = site and (site.responds or (site.has_bucket and federation.has_bucket))
        if can_renew and moment.has_served >= _NOTICE_SECONDS and not following.serving:
            self._report(STOPPED, moment, ("", following))
        if following is state:
            self._check_rest(moment)
        elif self._is_in_cycle(state):
            self._report(REPEATED, moment, *(("", each.state) for each in self._until_rest(moment.following())))

    def _is_in_cycle(self, state: State) -> bool:
        *_, last = self._until_rest(Moment(state))
        return last.state.following[0] is state

    def _check_rest(self, moment: Moment) -> None:
        state, federation, can_start = moment.state, moment.state.federation, self._world.standby != Standby.BROKEN
        if moment.is_promised and can_start and not state.serving:
            self._report(FALSE_PROMISE, moment)
        if not has_faults(federation):
            if federation.turn and not (state.serving or moment.has_other_events):
                self._report(LEFT_DOWN, moment)
            if (federation.operations or state.is_requested) and not state.advice:
                self._report(ENDLESS, moment)
            elif (
                state.serving
                and state.serving.name == self.first.state.serving.name
                and self.first.state.is_protected > state.is_protected
            ):
                self._report(NOT_PROTECTED, moment)
        if not state.serving and federation.could_serve:
            self._follow_advice(moment)

    def _follow_advice(self, moment: Moment) -> None:
        current, steps = moment, []
        for _ in range(_COMMANDS):
            if not (command := current.state.advice):
                break
            path = list(
                self._until_rest(current.after(Happening(command, Cause.REQUEST, partial(run_command, command))))
            )
            steps += [(command if each is path[0] else "", each.state) for each in path]
            if any(each.state.has_two_writers and not each.is_unfenced for each in path):
                self._report(TWO_WRITERS, moment, *steps)
            if (current := path[-1]).state.serving:
                return
        if any(hold.reason == Reason.CANNOT_STOP for hold in current.state.holds):  # the remedy is the operator's
            return
        self._report(NO_ADVICE, moment, *steps)
