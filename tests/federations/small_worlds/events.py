"""What can happen to a small world from outside, and the step that it takes by itself."""

import shlex
from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from cluster.data.safeguards import Safeguard
from federation.api.records.move_request import ROLLBACK_LEAVING_DATA
from federation.api.records.operation import Stage, Type
from federation.applications.operations.table import DONE, TABLE, Event, Outcome, advanced
from tests.federations.small_worlds.clock import text_of
from tests.federations.small_worlds.federation import Federation
from tests.federations.small_worlds.moves import Moving
from tests.federations.small_worlds.operations import Replacing
from tests.federations.small_worlds.worlds import EAST, NODES, WEST, WORKER

TURN = f"maintain {EAST}"
_BEFORE_STOP = (Stage.CLEARING, Stage.PREPARING)
"""A move is as harmless in these stages as in Copying, so it passes them in one step."""


class Cause(Enum):
    LOSS = auto()
    """A site or one of its nodes loses its power. `Protected` is about these."""
    FAULT = auto()
    REQUEST = auto()
    ANSWER = auto()
    """A person repairs the faults, or cancels a request."""


class Happening(NamedTuple):
    name: str
    cause: Cause
    apply: Callable[[Federation], None]


def _change(site: str, federation: Federation, **fields) -> None:
    for name, value in fields.items():
        setattr(federation.sites[site], name, value)
    if not federation.sites[site].has_power:
        federation.sites[site].leased = {}


def _lose_node(site: str, node: str, federation: Federation) -> None:
    federation.sites[site].dead |= {node}


def _lose_bucket(federation: Federation) -> None:
    federation.has_bucket = False


def repair(federation: Federation) -> None:
    federation.has_bucket = True
    for name in federation.sites:
        _change(name, federation, has_power=True, has_api=True, has_link=True, has_bucket=True, dead=frozenset())


def has_faults(federation: Federation) -> bool:
    return not (federation.has_bucket and all(site.is_whole for site in federation.sites.values()))


def _ask_for_turn(federation: Federation) -> None:
    federation.wants_turn = True


def _home(federation: Federation) -> str:
    return next(iter(federation.namespaces.values())).state.cluster


def _move(federation: Federation) -> None:
    source, target = _home(federation), federation.other_than(_home(federation)).name
    federation.request(Type.MOVE, source=source, target=target, move={"withData": True})


def _go_back(federation: Federation) -> None:
    federation.request(Type.RESTORE, backup="earlier")


def _cancel(how: str, federation: Federation) -> None:
    federation.cancel(federation.operations[0], how)


def run_command(command: str, federation: Federation) -> None:
    """Do what a command of the status says. It fails for a command that is not one of these."""
    match shlex.split(command):
        case ["federate", "data", "restore" | "use" as verb, _, "-n", _, *options]:
            given = list(zip(options[::2], options[1::2], strict=True))
            waived = tuple(each for each in Safeguard if ("--waive", each.option) in given)
            fields = {"target": dict(given).get("--cluster", ""), "backup": dict(given).get("--backup", "")}
            federation.request(Type.RESTORE if verb == "restore" else Type.DECLARE, waive=waived, **fields)
        case ["federate", "migrate", "move", *options] if "--rollback" in options:
            _cancel(ROLLBACK_LEAVING_DATA if "--leave-data" in options else "Rollback", federation)
        case _:
            raise AssertionError(f"the status advises an unknown command: {command}")


def happenings(federation: Federation) -> Iterator[Happening]:
    """Yield those that would change something now. The west has fewer faults until it has the application."""
    for name, site in federation.sites.items():
        if not site.has_power:
            continue
        is_home = name == _home(federation)
        yield Happening(f"{name} loses its power", Cause.LOSS, partial(_change, name, has_power=False))
        for node in (node for node in (NODES if is_home else (WORKER,)) if not site.dead):
            yield Happening(f"{name} loses node {node}", Cause.LOSS, partial(_lose_node, name, node))
        if is_home and site.responds:
            yield Happening(f"{name} loses its API", Cause.FAULT, partial(_change, name, has_api=False))
            yield Happening(f"{name} loses the federation", Cause.FAULT, partial(_change, name, has_link=False))
            yield Happening(f"{name} is cut off", Cause.FAULT, partial(_change, name, has_link=False, has_bucket=False))
    if federation.has_bucket:
        yield Happening("the bucket stops", Cause.FAULT, _lose_bucket)
    if federation.operations or has_faults(federation):
        yield Happening("the leader restarts", Cause.FAULT, Federation.restart_leader)
    if has_faults(federation):
        yield Happening("all faults end", Cause.ANSWER, repair)
    yield from _requests(federation)


def _requests(federation: Federation) -> Iterator[Happening]:
    if requested := [each for each in federation.operations if each.spec.type != Type.FAILOVER]:
        if requested == federation.operations and not requested[0].is_canceled:
            yield Happening("cancel", Cause.ANSWER, partial(_cancel, "Rollback"))
        if (
            requested[0].spec.type == Type.MOVE
            and requested[0].status.order.switch
            and requested[0].spec.cancel != ROLLBACK_LEAVING_DATA
        ):
            yield Happening("roll back and leave the data", Cause.ANSWER, partial(_cancel, ROLLBACK_LEAVING_DATA))
        return
    other = federation.other_than(_home(federation)).name
    yield Happening("restore in the standby", Cause.REQUEST, lambda each: each.request(Type.RESTORE, target=other))
    yield Happening("go back", Cause.REQUEST, _go_back)
    declare = partial(Federation.request, kind=Type.DECLARE, target=other, waive=(Safeguard.LAST_WRITES,))
    yield Happening("use the standby's claims", Cause.REQUEST, declare)
    if not federation.operations:
        yield Happening("move", Cause.REQUEST, _move)
    if not (federation.wants_turn or federation.turn) and other == WEST:
        yield Happening(TURN, Cause.REQUEST, _ask_for_turn)


def run_operations(federation: Federation) -> None:
    """Let each operation take the step of its stage once, as federation/applications/operations/controller.py does."""
    for uid in [each.uid for each in federation.operations]:
        operation = next(each for each in federation.operations if each.uid == uid)
        kind, now = operation.spec.type, text_of(federation.now)
        if operation.status.stage is None:
            operation = replace(operation, status=replace(operation.status, stage=Stage.PLANNING, start_time=now))
        progress = (Moving if kind == Type.MOVE else Replacing)(federation, operation)
        if operation.is_canceled and Event.CANCEL in TABLE[kind][operation.status.stage]:
            outcome = Outcome(Event.CANCEL, "it was canceled")
        else:
            outcome = progress.step()
        while outcome == DONE and TABLE[kind][progress.operation.status.stage][Event.DONE] in _BEFORE_STOP:
            progress.operation = replace(
                progress.operation, status=advanced(kind, progress.operation.status, DONE, now)
            )
        if outcome is not None:
            progress.operation = replace(
                progress.operation, status=advanced(kind, progress.operation.status, outcome, now)
            )
        federation.store(progress.operation)
        if outcome is not None and progress.operation.status.stage == Stage.WAITING:
            progress.forget_choice()
    federation.control()
