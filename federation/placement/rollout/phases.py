"""The phases of a rollout, the states of a cluster in it, and the transitions between them. Pure."""

from collections.abc import Mapping
from enum import Enum, StrEnum


class Phase(StrEnum):
    COMPLETE = "Complete"
    PROGRESSING = "Progressing"
    SOAKING = "Soaking"
    AWAITING_APPROVAL = "AwaitingApproval"
    PAUSED = "Paused"
    HALTED = "Halted"
    ROLLED_BACK = "RolledBack"


class State(StrEnum):
    """The state of one cluster. See turns.py for their order."""

    UPDATED = "Updated"
    WAITING = "Waiting"
    DRAINING = "Draining"
    STOPPING = "Stopping"
    UPDATING = "Updating"
    REVERTING = "Reverting"


class Trigger(Enum):
    """What changes a phase."""

    START = "start"
    PROCEED = "proceed"
    PAUSE = "pause"
    ASK = "ask for approval"
    SOAK = "soak"
    HALT = "halt"
    ROLL_BACK = "roll back"
    FINISH = "finish"


FAILED_PHASES = frozenset({Phase.HALTED, Phase.ROLLED_BACK})
_LIVE = frozenset(Phase) - FAILED_PHASES
_PROGRESSING = frozenset({Phase.PROGRESSING})
TRANSITIONS: Mapping[Trigger, tuple[frozenset[Phase], Phase]] = {
    Trigger.START: (frozenset(Phase), Phase.PROGRESSING),
    Trigger.PROCEED: (_LIVE, Phase.PROGRESSING),
    Trigger.PAUSE: (_LIVE, Phase.PAUSED),
    Trigger.ASK: (_PROGRESSING, Phase.AWAITING_APPROVAL),
    Trigger.SOAK: (_PROGRESSING, Phase.SOAKING),
    Trigger.HALT: (_PROGRESSING, Phase.HALTED),
    Trigger.ROLL_BACK: (_PROGRESSING, Phase.ROLLED_BACK),
    Trigger.FINISH: (_PROGRESSING, Phase.COMPLETE),
}
"""
The phases in which each trigger is allowed, and the phase that follows.

Every step proceeds to Progressing and checks the gates again from there. Only a new start ends a failure.
"""


def next_phase(phase: Phase, trigger: Trigger) -> Phase:
    """Raises ValueError if the trigger is not allowed in this phase."""
    allowed, following = TRANSITIONS[trigger]
    if phase not in allowed:
        raise ValueError(f"a rollout that is {phase} cannot {trigger.value}")
    return following
