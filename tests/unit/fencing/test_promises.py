"""Which terms a witness confirms."""

import pytest
from msgspec.structs import replace

from cluster.api.storage.replicas import Term
from cluster.data.leases.promises import Promises, after_mark

FIRST = Term(name="first", namespace="shop", claim="data", node="a", witness="b", is_enforced=True)
NEXT = replace(FIRST, name="next", witness="c", is_enforced=False)


@pytest.mark.parametrize(
    ("reads", "is_confirmed"),
    [
        ([[]], True),
        ([[NEXT]], True),
        ([[replace(NEXT, is_enforced=True)]], False),
        ([[replace(NEXT, is_revoked=True)]], False),
        ([[replace(FIRST, is_revoked=True)], []], False),
    ],
)
def test_an_ended_term_is_confirmed_unless_a_promotion_is_possible(reads, is_confirmed):
    promises = Promises(lambda: 0.0)
    for terms in ([FIRST], *reads):
        promises.follow("b", terms)
    assert promises.give("a", ["first", "next"]) == ["first"] * is_confirmed
    assert promises.give("c", ["first"]) == []


def test_an_ended_term_is_forgotten_once_its_node_no_longer_asks():
    times = [0.0]
    promises = Promises(lambda: times[-1])
    promises.follow("b", [FIRST])
    times.append(23.0)
    promises.follow("b", [])
    assert promises.silences() == {}


def test_a_term_from_a_restored_record_is_not_silent_while_a_later_one_was_confirmed():
    times = [0.0]
    promises = Promises(lambda: times[-1])
    promises.follow("b", [replace(FIRST, name="later")])
    times.append(100.0)
    promises.give("a", ["later"])
    promises.follow("b", [FIRST])
    assert promises.silences() == {"first": 0.0}


def test_a_witness_reports_the_last_mark_that_the_terms_own_node_has_named():
    promises = Promises(lambda: 0.0)
    promises.follow("b", [FIRST])
    for node, mark in (("a", "old"), ("a", "new"), ("c", "foreign")):
        promises.give(node, ["first", after_mark("first", mark)])
    assert (promises.silences().keys(), promises.revoked_silences()) == ({"first", after_mark("first", "new")}, {})
    promises.follow("b", [replace(FIRST, is_revoked=True)])
    assert promises.give("a", ["first", after_mark("first", "late")]) == []
    assert promises.revoked_silences().keys() == {"first", after_mark("first", "new")}
