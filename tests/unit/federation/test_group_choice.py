"""Which namespaces form a group, and what an operation may do to it."""

import pytest
from msgspec.structs import replace

from cluster.clock import utc_now
from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.api.records.operation import Operation, Spec, Stage, Status, Type
from federation.api.records.orders import Order
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, Group, Part, ReportedBackup
from federation.applications.controller.decision import parts_to_fail_over
from federation.applications.controller.prediction import predict
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.groups import group_holds, joined, linked, may_begin_in, why_splits
from federation.applications.decisions.situation import Checks, Known, Peer, Situation
from federation.applications.operations.table import DONE, advanced

BLOG, DB, WIKI = (Key(name, name) for name in ("blog", "db", "wiki"))
BOTH = ("db", "wiki")


def peer(key, cluster="east", **fields):
    return Peer(key, cluster, **fields)


def situation(key, *peers, **facts):
    facts = {
        "candidates": (),
        "selected": (),
        "healthy": (),
        "group": Group(BOTH, dict(each.key for each in peers)),
    } | facts
    return Situation(key=key, now=utc_now(), schedule={"spec": {}}, peers=peers, **facts)


def part(key, cluster="east", **facts):
    return Known(DataState(cluster, f"{key.name}-1"), situation(key, **facts))


def test_only_namespaces_that_name_each_other_are_linked():
    parts = {"db": (DB, ("blog", "db")), "blog": (BLOG, ("blog", "db"))}
    assert linked(WIKI, BOTH, parts.get) == [WIKI]
    parts["db"] = (DB, ("blog", "db", "wiki"))
    assert linked(WIKI, BOTH, parts.get) == [BLOG, DB, WIKI]
    parts["wiki"] = (Key("wiki", "another"), BOTH)
    assert linked(WIKI, BOTH, parts.get) == [WIKI]


def test_all_parts_have_the_same_candidates_and_a_new_one_begins_beside_the_others():
    def candidates(db, wiki):
        parts = (
            part(DB, db, candidates=("east", "north", "west")),
            part(WIKI, wiki, candidates=("west", "south", "east")),
        )
        return [each.situation.candidates for each in joined(parts)]

    assert candidates("east", "east") == [["east", "west"], ["east", "west"]]
    assert candidates("west", "") == [["east", "west"], ["west", "east"]]
    assert [may_begin_in(name, situation(WIKI, peer(DB, "west"))) for name in ("east", "west")] == [False, True]
    assert not may_begin_in("east", situation(WIKI))


def restoring(stage):
    return [Operation(Key("db", "restore"), "uid", Spec(Type.RESTORE, "db"), Status(stage))]


@pytest.mark.parametrize(
    ("database", "failing"),
    [
        (part(DB), [0, 1]),
        (part(DB, ""), [1]),
        (part(DB, evidence=Evidence(is_alive=True)), []),
        (part(DB, operations=restoring(Stage.RESTORING)), []),
        (part(DB, operations=restoring(Stage.STARTING)), [0, 1]),
    ],
    ids=["healthy", "without data", "renews its lease", "is being restored", "only waits for its Pods"],
)
def test_a_part_that_is_down_takes_the_others_along(database, failing):
    assert parts_to_fail_over([database, part(WIKI, lost=["east"])]) == failing
    assert parts_to_fail_over([database, part(WIKI)]) == []


def backed_up(key, usable):
    state = DataState(
        "east", "east-1", backup=ReportedBackup("b", "2027-01-02T12:00:00Z"), backup_time="2027-01-02T12:00:00Z"
    )
    names, lack = ["east", "west", "north"], Problem(Reason.STANDBY_LACKS_SECRET, "it lacks the Secret")
    checks = Checks(standbys={name: None if name in usable else lack for name in names})
    return Known(state, situation(key, candidates=names, healthy=names, checks=checks))


@pytest.mark.parametrize(
    ("database", "wiki", "chosen", "reasons"),
    [
        (("north",), ("west", "north"), ["north"], []),
        (("west", "north"), ("west", "north"), ["west"], []),
        ((), ("west", "north"), [], []),
        (("north",), ("west",), [], ["GroupAtRisk"]),
    ],
)
def test_the_status_predicts_only_a_cluster_that_all_parts_can_use(database, wiki, chosen, reasons):
    _, prospect = predict([backed_up(DB, database), backed_up(WIKI, wiki)])
    assert [place.cluster for place in prospect.places if place.obstacle is None] == chosen
    assert [hold.reason for hold in prospect.holds] == reasons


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
