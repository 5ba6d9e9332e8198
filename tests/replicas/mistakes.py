"""The bounds of the search, and mistakes that it has to find when they are put in."""

import contextlib
from collections.abc import Callable
from typing import NamedTuple
from unittest import mock

from msgspec.structs import replace

from cluster.data.replicas import decision, promotion, takeover
from tests.replicas import interleavings
from tests.replicas.interleavings import Bounds, Renewal, Search, _promises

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
