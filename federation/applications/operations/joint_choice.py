"""The one decision of a failover, a restore or a declaration, from what each part of a group would do. Pure."""

import dataclasses
from collections.abc import Sequence

from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.api.records.state import Place
from federation.applications.decisions.groups import common_cluster, stake_of
from federation.applications.operations.decider import NO_STANDBY, Decider
from federation.applications.operations.table import DONE, Event, Outcome

STAYS = Outcome(Event.DONE, "it stays where it is")
"""The verdict of a part that already runs in the group's target, and needs nothing."""
Verdict = Place | Outcome | Problem


def as_group(own: Decider, deciders: Sequence[Decider]) -> Decider:
    """Return the decider of one part with those of the others."""
    return dataclasses.replace(own, others=[each for each in deciders if each.situation.key != own.situation.key])


def usable_target(deciders: Sequence[Decider]) -> str:
    """Return the cluster in which all parts could continue now. Those that have data to lose choose first."""
    return common_cluster([each.alone().usable_targets() for each in _by_stake(deciders)])


def has_better_target(decider: Decider) -> bool:
    """Return whether a group that is stuck in its target could continue in another cluster."""
    if not decider.group_target or decider.is_slow(decider.group_target):
        return False
    deciders = [decider, *decider.others]
    return usable_target([as_group(each, deciders) for each in deciders]) not in ("", decider.group_target)


def _by_stake(deciders: Sequence[Decider]) -> list[Decider]:
    def rank(each: Decider) -> tuple[bool, bool, bool, Key]:
        return each.can_stay, *stake_of(each.situation.key, each.state)

    return sorted(deciders, key=rank)


def decide_together(deciders: Sequence[Decider]) -> list[tuple[Decider, Verdict]]:
    """Return each part's verdict for one common target. The first is the part in the operation's own namespace."""
    if len(deciders) == 1:
        return [(each, each.interruption() or each.before_restoring()) for each in deciders]
    possible = [each.possible_targets() for each in _by_stake(deciders)]
    if not (target := usable_target(deciders) or common_cluster(possible)):
        return [(each, each.interruption() or NO_STANDBY) for each in deciders]
    parts = [dataclasses.replace(each, group_target=target) for each in deciders]
    staying = [each.can_stay and each.state.cluster == target for each in parts]
    staying[0] &= not all(staying)  # a person has asked for something
    verdicts = [
        each.interruption() or (STAYS if stays else each.before_restoring())
        for each, stays in zip(parts, staying, strict=True)
    ]
    if parts[0].is_automatic and any(isinstance(verdict, Place) for verdict in verdicts):
        # A part that still serves is stopped only if nothing keeps the others from following.
        verdicts = [
            (each.why_not_ready() or verdict) if verdict == DONE else verdict
            for each, verdict in zip(parts, verdicts, strict=True)
        ]
    return list(zip(parts, verdicts, strict=True))
