"""Which namespaces form a group, and what an operation may do to it."""

import pytest
from msgspec.structs import replace

from cluster.clock import utc_now
from cluster.machinery.objects import Key
from federation.failover.choice.groups import (
    common_candidates,
    group_holds,
    may_begin_in,
    parts_to_fail_over,
    peers_of,
    why_splits,
    with_common_places,
)
from federation.failover.choice.situation import Peer, Situation
from federation.failover.operations.table import DONE, advanced
from federation.failover.records.operation import Operation, Spec, Stage, Status, Type
from federation.failover.records.orders import Order
from federation.failover.records.state import DataState, Group, Kind, Part, Place

BLOG, DB, WIKI = (Key(name, name) for name in ("blog", "db", "wiki"))
BOTH = ("db", "wiki")


def peer(key, *names, cluster="east", **fields):
    return Peer(key, cluster, f"{key.name}-1", False, Group(names or BOTH, **fields))


def situation(key, *peers):
    group = Group(BOTH, dict(each.key for each in peers))
    return Situation(
        key=key, now=utc_now(), schedule={}, candidates=(), selected=(), healthy=(), group=group, peers=peers
    )


def test_only_namespaces_that_name_each_other_are_linked():
    parts = {"db": peer(DB, "blog", "db"), "blog": peer(BLOG, "blog", "db")}
    assert peers_of(WIKI, BOTH, parts.get) == []
    parts["db"] = peer(DB, "blog", "db", "wiki")
    assert [each.key for each in peers_of(WIKI, BOTH, parts.get)] == [BLOG, DB]
    parts["wiki"] = peer(Key("wiki", "another"))
    assert peers_of(WIKI, BOTH, parts.get) == []


def test_all_parts_have_the_same_candidates_and_a_new_one_begins_beside_the_others():
    of_db, of_wiki = ("east", "north", "west"), ("west", "south", "east")
    assert common_candidates(DB, "east", of_db, [peer(WIKI, clusters=of_wiki)]) == ["east", "west"]
    assert common_candidates(WIKI, "east", of_wiki, [peer(DB, clusters=of_db)]) == ["east", "west"]
    placed = peer(DB, cluster="west", clusters=of_db)
    assert common_candidates(WIKI, "", of_wiki, [placed]) == ["west", "east"]
    assert [may_begin_in(name, situation(WIKI, placed)) for name in ("east", "west")] == [False, True]
    assert not may_begin_in("east", situation(WIKI))


@pytest.mark.parametrize(
    ("own", "other", "is_down", "parts"),
    [
        (DB, peer(WIKI), False, None),
        (DB, peer(WIKI), True, (Part(*WIKI, ("wiki-1",)),)),
        (DB, peer(WIKI, is_down=True), False, (Part(*WIKI, ("wiki-1",)),)),
        (DB, peer(WIKI, delays_failover=True), True, None),
        (WIKI, peer(DB, is_down=True), True, None),
        (WIKI, peer(DB, cluster=""), True, ()),
    ],
)
def test_only_the_first_part_with_data_requests_the_failover(own, other, is_down, parts):
    assert parts_to_fail_over(DataState("east"), situation(own, other), is_down=is_down) == parts


@pytest.mark.parametrize(("usable", "chosen"), [(("north", "west"), ["north"]), (("west",), ["west"]), ((), [])])
def test_the_status_predicts_only_a_cluster_that_all_parts_can_use(usable, chosen):
    state, listed = DataState("east", group=Group(BOTH)), [Place(Kind.BACKUP, name) for name in ("west", "north")]
    state, listed = with_common_places(state, situation(WIKI, peer(DB, usable=usable)), listed)
    assert [place.cluster for place in listed if place.obstacle is None] == chosen
    assert state.group.usable == ("west", "north")


def test_a_missing_or_distant_part_is_a_hold():
    reasons = [
        [hold.reason for hold in group_holds(DataState("east"), situation(WIKI, *peers))]
        for peers in ([peer(DB)], [], [peer(DB, cluster="west")])
    ]
    assert reasons == [[], ["GroupIncomplete"], ["GroupSplit"]]


@pytest.mark.parametrize(
    ("fields", "db_cluster", "is_refused"),
    [
        ({"target": "west"}, "east", True),
        ({}, "east", True),
        ({"target": "west", "group": (Part(*DB, ()),)}, "east", False),
        ({"target": "east", "group": (Part(*BLOG, ()),)}, "east", True),
        ({"target": "east"}, "east", False),
        ({"claims": ("files",)}, "east", False),
        ({"target": "west"}, "west", False),
    ],
)
def test_no_operation_leaves_a_part_behind_or_reaches_outside_the_group(fields, db_cluster, is_refused):
    operation = Operation(Key("wiki", "restore"), "uid", Spec(Type.RESTORE, "wiki", **fields), Status())
    assert bool(why_splits(operation, "east", {DB: db_cluster})) == is_refused


def test_each_part_sees_its_own_progress_and_no_order_outlasts_the_operation():
    spec = Spec(Type.RESTORE, "wiki", ("wiki-1",), backup="b", group=(Part(*DB, ("db-1",)),))
    status = Status(Stage.STARTING, target="west").with_part("db", Status(order=Order(("db",)), final_copy="c"))
    own, other = Operation(Key("wiki", "restore"), "uid", spec, status).parts()
    assert (own.namespace, own.backup, own.status.final_copy) == ("wiki", "b", "")
    assert (other.namespace, other.backup, other.spec.replaces, other.status.stage) == ("db", "", ("db-1",), "Starting")
    assert advanced(Type.RESTORE, status, DONE, "now").group == {"db": Status(final_copy="c")}
    assert "group" not in replace(status, group={}).as_json()
