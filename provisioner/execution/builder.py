"""Build a plan as a list, in which each action stands next to the step that performs it. Pure."""

import dataclasses
from collections.abc import Iterable, Sequence

from provisioner.execution.actions import Action, ActionPlan
from provisioner.execution.execute import Step


class PlanBuilder:
    def __init__(self, verb: str, cluster: str, inputs: str = "") -> None:
        self._verb, self._cluster = verb, cluster
        self._actions: list[Action] = []
        self.inputs = inputs
        """See `ActionPlan.inputs`."""
        self.steps: dict[str, Step] = {}
        self.phases: dict[str, str] = {}
        """Action ID -> its phase on the progress display, for the actions that have their own."""
        self.shares: dict[str, Sequence[Action]] = {}
        """Action ID -> what `joined` lists in its place."""

    @property
    def plan(self) -> ActionPlan:
        return ActionPlan(self._verb, self._cluster, tuple(self._actions), self.inputs)

    @property
    def last(self) -> tuple[str, ...]:
        """The IDs of the actions that no other action follows."""
        return _last(self._actions)

    def add(self, action: Action, step: Step, *, phase: str = "", after: Sequence[str] | None = None) -> str:
        """
        Append an action and return its ID.

        Args:
            phase: The phase that the progress display shows if the action has work to do.
            after: The actions that must complete first; by default, all that were added so far.
        """
        self._actions.append(dataclasses.replace(action, after=self.last if after is None else tuple(after)))
        self.steps[action.id] = step
        if phase:
            self.phases[action.id] = phase
        return action.id

    def add_for_hosts(self, action: Action, step: Step, shares: Sequence[Action]) -> None:
        """Append an action whose step does the work of several hosts together. `shares` says what each gets."""
        self.shares[self.add(action, step)] = shares

    def add_chain(self, work: Iterable[tuple[Action, Step]], *, after: Sequence[str]) -> None:
        """Append a branch, such as one host's share: the first action follows `after`, and each other the previous."""
        for action, step in work:
            after = [self.add(action, step, after=after)]


def _last(actions: Sequence[Action]) -> tuple[str, ...]:
    followed = {need for action in actions for need in action.after}
    return tuple(action.id for action in actions if action.id not in followed)


def joined(verb: str, cluster: str, builders: Iterable[PlanBuilder], inputs: str) -> ActionPlan:
    """Return the plan of a command that executes these plans one after the other."""
    actions: list[Action] = []
    for builder in builders:
        before, listed = _last(actions), dict[str, tuple[str, ...]]()
        for action in builder.plan:
            after = tuple(each for need in action.after for each in listed[need]) or before
            shares = [dataclasses.replace(each, after=after) for each in builder.shares.get(action.id, [action])]
            listed[action.id] = tuple(each.id for each in shares) or after
            actions += shares
    return ActionPlan(verb, cluster, tuple(actions), inputs)
