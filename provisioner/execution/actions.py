"""
Action plans: the actions of a command, their dependencies and their changes. Pure.

A plan is a function of the inventory and the observed state, so the same inputs give the same plan and digest.
"""

import hashlib
import json
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass


@dataclass(frozen=True, slots=True)
class Difference:
    """One field that an action changes. Must not contain secrets, because plans are printed."""

    field: str
    before: str
    after: str

    def __str__(self) -> str:
        return f"{self.field}: {self.before or '(none)'} -> {self.after or '(none)'}"


@dataclass(frozen=True, slots=True)
class Change:
    """One pending change. `host` is empty for changes on the operator's machine or in the API."""

    phase: str
    """The name of the phase."""
    what: str
    host: str = ""
    diff: str = ""
    """The lines that a changed file loses and gains, each starting with - or +."""
    is_routine: bool = False
    """Whether this is done although nothing differs from the desired state, as a hook is."""

    def __str__(self) -> str:
        return f"{self.host}: {self.what}" if self.host else self.what


@dataclass(frozen=True, slots=True)
class Action:
    """One step of a plan. `id` is stable across runs, e.g. `node-3/drain` or `etcd/remove node-3`."""

    id: str
    what: str
    """A phrase without a final period, e.g. `drain the node`."""
    host: str = ""
    """Empty for actions on the operator's machine or the API."""
    after: tuple[str, ...] = ()
    """IDs of the actions that must complete first."""
    changes: tuple[Difference, ...] = ()
    effects: tuple[Change, ...] = ()
    """What `provision cluster --dry-run` lists for the action."""

    def __str__(self) -> str:
        return f"{self.host}: {self.what}" if self.host else self.what


SNAPSHOT = Action("snapshot", "take a snapshot of etcd")
"""The first action of a plan that could damage etcd's data. A run that has done no more has changed nothing."""


class InvalidPlanError(ValueError):
    """The plan is invalid, which is a bug in the command that built it."""


@dataclass(frozen=True, slots=True)
class ActionPlan:
    """
    Actions in a valid sequential order.

    Raises InvalidPlanError for a duplicate ID or a dependency that is not an earlier action.
    """

    verb: str
    cluster: str
    actions: tuple[Action, ...] = ()
    inputs: str = ""
    """A hash of the inputs that the actions do not show, such as the content of secret files."""

    def __post_init__(self) -> None:
        seen: set[str] = set()
        for action in self.actions:
            if action.id in seen:
                raise InvalidPlanError(f"action {action.id} is planned twice")
            if missing := [need for need in action.after if need not in seen]:
                raise InvalidPlanError(f"action {action.id} needs {', '.join(missing)}, which is not an earlier action")
            seen.add(action.id)

    def __iter__(self) -> Iterator[Action]:
        return iter(self.actions)

    def __len__(self) -> int:
        return len(self.actions)

    @property
    def effects(self) -> list[Change]:
        """The effects of all actions, except the routine ones."""
        return [effect for action in self.actions for effect in action.effects if not effect.is_routine]

    @property
    def digest(self) -> str:
        """A 12-digit hex hash of the entire plan."""
        reported = json.dumps(asdict(self), sort_keys=True)
        return hashlib.sha256(reported.encode()).hexdigest()[:12]

    def lines(self) -> list[str]:
        """Format each action for display, followed by its changes."""
        return [
            line for action in self.actions for line in (str(action), *(f"  {change}" for change in action.changes))
        ]


Approval = Callable[[ActionPlan], bool]
"""Receives a plan before any change, and returns whether to execute it."""


def hash_inputs(*inputs: object) -> str:
    """Return a value for `ActionPlan.inputs`."""
    return hashlib.sha256(json.dumps(inputs, sort_keys=True, default=repr).encode()).hexdigest()
