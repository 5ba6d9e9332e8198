"""Draw the steps of a history and run them. A step is a command, a fault, the recovery, and the checks."""

import contextlib
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from tests.operators.commands import COMMANDS, Command, create, take_snapshot
from tests.operators.properties import REJECTED, check_nothing_lost, follow_advice, run_checked
from tests.operators.simulated.site import simulated_site
from tests.operators.site import KILLED, Ability, Failpoint, Site
from tests.operators.team import Team

STEPS = 4
"""The number of steps after the creation."""
_SIZES = ((1, 0), (1, 1), (1, 1), (3, 0), (3, 1))
"""Masters and workers."""
_CREATION_FAILPOINTS = 100
_DAY = 86400


class Fault(Enum):
    NONE = "none"
    KILL = "kill"
    POWER_OFF = "power off"
    OPERATOR_CLOCK = "operator's clock"
    HOST_CLOCK = "host's clock"


_WEIGHTS = {Fault.NONE: 3, Fault.KILL: 6, Fault.POWER_OFF: 1.5, Fault.OPERATOR_CLOCK: 1, Fault.HOST_CLOCK: 0.5}


@dataclass(frozen=True)
class Step:
    command: str
    """A key of `COMMANDS`."""
    fault: Fault = Fault.NONE
    kill_at: Failpoint = 0
    """Drawn if it is 0."""


def run_simulated(seed: int, folder: Path) -> Team:
    """Run the history with this seed. One third of the seeds use machines, and the others existing hosts."""
    with simulated_site(folder, makes_machines=seed % 3 == 0) as site:
        return run_history(site, seed)


def run_history(
    site: Site, seed: int, steps: int | Sequence[Step] = STEPS, size: tuple[int, int] | None = None
) -> Team:
    """`steps` are given, or that many are drawn. A failure has a note with everything that happened."""
    team = Team(site, random.Random(seed))
    with _told(team, seed):
        is_drawn, masters_and_workers = isinstance(steps, int), size or team.chance.choice(_SIZES)
        creation = Command(lambda _: create(team, *masters_and_workers), _CREATION_FAILPOINTS)
        _run_step(team, creation, Fault.KILL if is_drawn and team.chance.random() < 0.3 else Fault.NONE)
        if not is_drawn or team.chance.random() < 0.5:
            take_snapshot(team)
        for step in (_draw(team) for _ in range(steps)) if is_drawn else steps:
            _run_step(team, COMMANDS[step.command], step.fault, step.kill_at)
    return team


@contextlib.contextmanager
def _told(team: Team, seed: int) -> Iterator[None]:
    try:
        yield
    except BaseException as error:
        error.add_note("\n".join([f"History {seed}:", *team.log]))
        raise


def _draw(team: Team) -> Step:
    possible = {name: command.weight for name, command in COMMANDS.items() if command.is_possible(team)}
    [name] = team.chance.choices(list(possible), list(possible.values()))
    faults = [Fault.NONE, Fault.KILL]
    if not COMMANDS[name].causes_fault:
        faults += [Fault.POWER_OFF, *[Fault.OPERATOR_CLOCK, Fault.HOST_CLOCK] * (Ability.CLOCKS in team.site.abilities)]
    [fault] = team.chance.choices(faults, [_WEIGHTS[fault] for fault in faults])
    return Step(name, fault)


def _run_step(team: Team, command: Command, fault: Fault, kill_at: Failpoint = 0) -> None:
    arguments = command.prepare(team)
    kill_at = (kill_at or team.chance.randint(1, command.failpoints)) if fault is Fault.KILL else 0
    _cause(team, fault)
    if arguments:
        exit_code = run_checked(team, arguments, kill_at).exit_code
        if fault in (Fault.NONE, Fault.KILL) and exit_code != KILLED:
            assert exit_code in (REJECTED if command.is_invalid else (0,)), "the exit code is wrong"
        kill_at = 0
    # Only the operator who has a snapshot can restore it.
    if team.colleague is not None and not team.may_lose_writes and team.chance.random() < 0.5:
        team.hand_over()
    follow_advice(team, kill_at)
    check_nothing_lost(team)
    name = f"secret-{next(team.numbers)}"
    team.secrets[name] = f"{team.chance.getrandbits(64):x}"
    team.site.write_secret(team.operator, name, team.secrets[name])


def _cause(team: Team, fault: Fault) -> None:
    if fault is Fault.POWER_OFF:
        host = team.chance.choice(team.hosts())
        team.note(f"{host} loses power")
        team.site.power_off(host)
    elif fault in (Fault.OPERATOR_CLOCK, Fault.HOST_CLOCK):
        host = team.chance.choice(team.hosts()) if fault is Fault.HOST_CLOCK else ""
        days = team.chance.choice((-1, 1, 70))
        team.note(f"the clock of {host or 'the operators'} is {days} days ahead")
        team.site.skew_clock(host, days * _DAY)
