"""The bounds of the search, and mistakes that it or the histories have to find when they are put in."""

import contextlib
from collections.abc import Callable, Iterable
from typing import NamedTuple
from unittest import mock

from msgspec.structs import replace

from cluster.controller_manager.replicas import stateless_pods, users
from cluster.controller_manager.replicas.fit import Fit
from cluster.controller_manager.workloads import replica_set
from cluster.controller_manager.workloads.stand_ins import Replica
from cluster.data.applications.scheduling.one_node import NodeTrial
from cluster.data.replicas import decision, promotion, takeover
from tests.replicas import interleavings
from tests.replicas.histories import Step, draw, run_history
from tests.replicas.interleavings import Bounds, Renewal, Search, _promises
from tests.replicas.ledger import Violation
from tests.replicas.worlds import Rule, Shape, World

PROMOTION = Bounds(("healthy", "silent"))
SWITCH = Bounds(("healthy", "drained"), terms=0, revisions=2)
DEEP = {
    "two terms": Bounds(("healthy", "witness down", "silent"), terms=2, has_slow_renewals=False),
    "half a lease": PROMOTION._replace(tick=12, has_slow_renewals=False),
    "switch and promotion": Bounds(
        ("healthy", "drained", "silent"), revisions=1, has_slow_renewals=False, has_promises=False
    ),
}


class Mistake(NamedTuple):
    target: object
    name: str
    replacement: Callable
    bounds: Bounds = PROMOTION

    def history(self) -> str:
        """Return a history that breaks a rule, or an empty string."""
        with contextlib.ExitStack() as exits:
            exits.enter_context(mock.patch.object(self.target, self.name, self.replacement))
            exits.enter_context(mock.patch.object(interleavings, "_decide", interleavings._decide.__wrapped__))
            return "".join(Search(self.bounds).run().violations.values())


def _counts_from_arrival(search, state, renewal, confirm=Search.confirm):
    return confirm(search, state, renewal._replace(age=0))


def _ignores_mark(terms, silences, _node, waited, seconds_to_wait=takeover.seconds_to_wait):
    return seconds_to_wait(terms, silences, {"metadata": {}}, waited)


def _opens_with_any_token(search, state, job, open_volume=Search.open):
    return open_volume(search, state, job._replace(has_token=True))


MISTAKES = {
    "no mark before the read": Mistake(Search, "write_mark", lambda _, state: state._replace(in_api=Renewal(0))),
    "the mark is ignored": Mistake(takeover, "seconds_to_wait", _ignores_mark),
    "a named mark stands for later ones": Mistake(
        Search, "write_mark", lambda _, state: state._replace(mark=0, in_api=Renewal(0))
    ),
    "the mark is removed early": Mistake(Search, "may_remove_mark", lambda *_: True),
    "no final read by the witness": Mistake(Search, "final_silences", lambda _, now: (now, _promises(now).silences())),
    "a restart forgets the promises": Mistake(Search, "restart", lambda _, state: state._replace(promised=None)),
    "a lease counts from the response": Mistake(Search, "confirm", _counts_from_arrival),
    "a term counts before it is enforced": Mistake(promotion, "is_fenced", lambda group: group.members[0].record.term),
    "a promotion drops the term": Mistake(decision, "promoted", lambda old, node, _: decision.handed_over(old, node)),
    "the term is dropped before the volume is closed": Mistake(
        Search, "settle", lambda _, state: state._replace(record=replace(state.record, terms=()))
    ),
    "a volume is opened without a new revision": Mistake(Search, "revise", lambda _, *same: same, SWITCH),
    "a volume is opened with any token": Mistake(Search, "open", _opens_with_any_token, SWITCH),
}


def _without_node_names(trial, pod, as_pending=NodeTrial._as_pending):
    return as_pending(trial, pod | {"spec": pod["spec"] | {"nodeName": None}})


def _only_present_pods(claims, pods, workloads, admission, successors_of=users.successors_of):
    return successors_of(claims, pods, workloads if pods else (), admission)


def _only_silence(group, facts, why_lost=promotion.why_lost):
    return "" if facts.node(group.node).has_answered else why_lost(group, facts)


def _ignores_stand_ins(pods, replicas_of=replica_set.replicas_of):
    replicas = replicas_of(pods)
    return [Replica(pod, []) for pod in pods] if any(each.stand_ins for each in replicas) else replicas


def _ends_with(*events: str, has_front_end: bool = False) -> Callable[[World, list[Step]], bool]:
    return lambda world, steps: steps[-1].event in events and world.has_front_end >= has_front_end


IN_HISTORIES = {
    "nodeName is ignored": (
        [(NodeTrial, "_as_pending", _without_node_names)],
        lambda world, _: world.rule == Rule.NODE_NAME,
    ),
    "an idle claim fits everywhere": (
        [(users, "successors_of", _only_present_pods), (Fit, "suits_all", lambda *_: True)],
        lambda world, _: world.shape == Shape.CRON_JOB and world.homes != world.names,
    ),
    "only a silent node is lost": ([(promotion, "why_lost", _only_silence)], _ends_with("fail_disk")),
    "a stand-in displaces its Pod": (
        [(replica_set, "replicas_of", _ignores_stand_ins)],
        _ends_with("cut_power", has_front_end=True),
    ),
    "front ends stay": ([(stateless_pods, "may_leave", lambda *_: False)], _ends_with("cut_power", has_front_end=True)),
}
"""The patches of each mistake that the generated histories have to find, and the histories that are worth running."""


def first_failure(name: str, seeds: Iterable[int]) -> tuple[int, str] | None:
    """Return the first seed whose history breaks a rule with this mistake, and that rule."""
    patches, is_promising = IN_HISTORIES[name]
    with contextlib.ExitStack() as exits:
        for patch in patches:
            exits.enter_context(mock.patch.object(*patch))
        for seed in (seed for seed in seeds if is_promising(*draw(seed))):
            try:
                run_history(*draw(seed))
            except Violation as violation:
                return seed, violation.rule
    return None
