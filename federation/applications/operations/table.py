"""The transitions of every DataOperation. Pure. See federation/decisions/0032-failover-with-data.md."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto

from msgspec.structs import replace

from federation.api.records.operation import Result, Stage, Status, Type
from federation.api.records.orders import Order


class Event(Enum):
    DONE = auto()
    FAILED = auto()
    CANCEL = auto()
    """Someone has set `spec.cancel` or deleted the operation. A stage without this event runs to its end."""
    SOURCE_READY = auto()
    """The source can take a last backup."""
    SOURCE_LOST = auto()
    ABANDONED = auto()
    """The source could not stop or save its claims, and the operation may continue without their last writes."""
    HELD = auto()
    """Something forbids losing the writes since the last backup."""
    UNNEEDED = auto()
    """The source has its data and is healthy again, or the operation was canceled while its switch had no proof."""


@dataclass(frozen=True, slots=True)
class Outcome:
    event: Event
    message: str = ""


DONE = Outcome(Event.DONE)
Row = Mapping[Event, Stage | Result]
"""The next stage or the result after each event."""

_REJECT: Row = {Event.FAILED: Result.REJECTED, Event.CANCEL: Result.REJECTED}
_UNDO: Row = {Event.FAILED: Stage.UNDOING, Event.CANCEL: Stage.UNDOING}
_GIVE_UP: Row = {Event.FAILED: Result.FAILED, Event.CANCEL: Result.CANCELED, Event.UNNEEDED: Result.CANCELED}
_SOURCE_FAILS: Row = {Event.SOURCE_LOST: Stage.WAITING, Event.ABANDONED: Stage.RESTORING, **_GIVE_UP}
_SWITCH: Mapping[Stage, Row] = {
    Stage.SWITCHING: {Event.DONE: Stage.STARTING, Event.FAILED: Result.FAILED, Event.UNNEEDED: Result.CANCELED},
    Stage.STARTING: {Event.DONE: Result.SUCCEEDED, Event.FAILED: Result.FAILED, Event.CANCEL: Result.CANCELED},
}

_FROM_BACKUP: Mapping[Stage, Row] = {
    Stage.PLANNING: {Event.DONE: Stage.WAITING, **_REJECT},
    Stage.WAITING: {Event.SOURCE_READY: Stage.STOPPING, Event.DONE: Stage.RESTORING, **_GIVE_UP},
    Stage.STOPPING: {Event.DONE: Stage.BACKING_UP, **_SOURCE_FAILS},
    Stage.BACKING_UP: {Event.DONE: Stage.RESTORING, **_SOURCE_FAILS},
    Stage.RESTORING: {Event.DONE: Stage.SWITCHING, Event.HELD: Stage.WAITING, **_GIVE_UP},
    **_SWITCH,
}
TABLE: Mapping[Type, Mapping[Stage, Row]] = {
    Type.FAILOVER: _FROM_BACKUP,
    Type.RESTORE: _FROM_BACKUP,
    Type.DECLARE: {
        Stage.PLANNING: {Event.DONE: Stage.WAITING, **_REJECT},
        Stage.WAITING: {Event.SOURCE_READY: Stage.STOPPING, Event.DONE: Stage.SWITCHING, **_GIVE_UP},
        Stage.STOPPING: {Event.DONE: Stage.SWITCHING, **_SOURCE_FAILS, Event.ABANDONED: Stage.SWITCHING},
        **_SWITCH,
    },
    Type.PREVIEW: {
        Stage.PLANNING: {Event.DONE: Stage.STARTING, **_REJECT},
        Stage.STARTING: {Event.DONE: Result.SUCCEEDED, Event.FAILED: Result.FAILED, Event.CANCEL: Result.CANCELED},
    },
    Type.UNDELETE: {
        Stage.PLANNING: {Event.DONE: Stage.WAITING, **_REJECT},
        Stage.WAITING: {Event.DONE: Stage.PREPARING, **_REJECT},
        Stage.PREPARING: {Event.DONE: Stage.RESTORING, **_GIVE_UP},
        Stage.RESTORING: {Event.DONE: Stage.SWITCHING, **_GIVE_UP},
        Stage.SWITCHING: {Event.DONE: Stage.FINISHING, **_GIVE_UP},
        Stage.FINISHING: {Event.DONE: Result.SUCCEEDED, Event.FAILED: Result.FAILED},
    },
    Type.MOVE: {
        Stage.PLANNING: {Event.DONE: Stage.CLEARING, **_REJECT},
        Stage.CLEARING: {Event.DONE: Stage.PREPARING, **_UNDO},
        Stage.PREPARING: {Event.DONE: Stage.COPYING, **_UNDO},
        Stage.COPYING: {Event.DONE: Stage.STOPPING, **_UNDO},
        Stage.STOPPING: {Event.DONE: Stage.STARTING, **_UNDO},
        Stage.STARTING: {Event.DONE: Stage.FINISHING, Event.FAILED: Stage.RETURNING, Event.CANCEL: Stage.RETURNING},
        Stage.FINISHING: {Event.DONE: Result.SUCCEEDED},
        Stage.RETURNING: {Event.DONE: Stage.UNDOING},
        Stage.UNDOING: {Event.DONE: Result.ROLLED_BACK},
    },
}


def advanced(kind: Type, status: Status, outcome: Outcome, now: str) -> Status:
    """Return the status after a step. An operation that has ended orders nothing."""
    following = TABLE[kind][status.stage or Stage.PLANNING][outcome.event]
    failure = status.failure or (outcome.message if outcome.event in (Event.FAILED, Event.CANCEL) else "")
    status = replace(status, message=outcome.message, failure=failure, attempts=0, holds=())
    ended = {"order": Order()} if isinstance(following, Result) else {}
    parts = {name: replace(part, message="", attempts=0, holds=(), **ended) for name, part in status.group.items()}
    status = replace(status, group=parts)
    if isinstance(following, Result):
        message = outcome.message or failure
        return replace(status, stage=None, result=following, message=message, completion_time=now, order=Order())
    return replace(status, stage=following)
