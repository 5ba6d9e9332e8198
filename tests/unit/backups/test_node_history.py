"""How an application's recovery points follow from the copies that its nodes have."""

import datetime as dt

import pytest
from hypothesis import given, strategies as st

from cluster.data.backups.going_back import newer_in
from cluster.data.errors import BackupError
from cluster.data.points.history import History, Source
from cluster.data.points.series import DEFAULT_SPAN, is_point, point_name, thinned, time_of

START = dt.datetime(2027, 1, 1, tzinfo=dt.UTC)


def at(minutes):
    return START + dt.timedelta(minutes=minutes)


def source(minute, until=None, *, is_replaced=False, node="a"):
    name = point_name(at(minute), is_replaced=is_replaced)
    return Source(node, "volume", name, at(minute + 0.1), None if until is None else at(until))


def history(**sources):
    return History(sources, dict.fromkeys(sources, at(-1)))


def minutes(point):
    return {claim: (time_of(each.copy) - START).seconds // 60 for claim, each in point.claims.items()}


@pytest.mark.parametrize("name", ["", "point-", "point-20271301-000000", "point-20270101-000000-x", "replaced-1"])
def test_other_names_are_not_points(name):
    assert not is_point(name)


def test_an_unchanged_claim_belongs_to_later_points_and_its_copy_is_no_point_by_itself():
    found = history(db=[source(0, 0), source(15, 15), source(30)], files=[source(0, 2), source(3)])

    assert list(map(minutes, found.points)) == [{"db": 0, "files": 0}, {"db": 15, "files": 3}, {"db": 30, "files": 3}]
    assert minutes(found.at(at(14))) == {"db": 0, "files": 0}
    assert minutes(found.only(["files"]).at(at(14))) == {"files": 3}


def test_a_point_says_which_claims_are_behind_or_missing():
    found = history(db=[source(5, 5), source(6)], files=[source(1, 5)], plain=[])
    assert [(point.earlier, found.lacking(point)) for point in found.points] == [
        ([], ["plain"]),
        (["files"], ["plain"]),
    ]


def test_a_time_never_chooses_later_writes_or_replaced_files():
    found = history(db=[source(1, 1), source(2, is_replaced=True), source(3)], files=[source(1)])

    assert found.choose(at=at(3.05)).name == point_name(at(1))
    assert minutes(found.choose(point_name(at(2), is_replaced=True))) == {"db": 2}
    with pytest.raises(BackupError, match="the first one is from"):
        found.choose(at=at(1))


def test_a_fetched_copy_is_used_where_the_claim_is():
    assert history(db=[source(1, 1, node="replica"), source(1, 1, node="own")]).choose().claims["db"].node == "own"


def test_claims_of_one_pod_take_the_same_source():
    point = history(data=[source(9)], log=[source(1, 2)], idle=[source(1)]).choose()

    assert newer_in(point, [["data"], ["log"], ["idle"], ["plain"]], at(5), at(10)) == ["data", "idle"]
    assert newer_in(point, [["data", "log"], ["idle", "plain"]], at(5), at(10)) == []
    assert newer_in(point, [["idle"]], at(9.5), at(10)) == []  # its node has not looked since that backup


@given(st.sets(st.integers(1, 1600), max_size=80))
def test_a_claim_keeps_its_files_of_the_same_minutes_whenever_it_changes(changes):
    """Nodes thin their points apart from each other, and those of one application must still fit together."""
    starts, now = sorted({0, *changes}), 1600
    ends = dict(zip(starts, [*(start - 1 for start in starts[1:]), now], strict=True))
    kept = thinned({str(start): at(end) for start, end in ends.items()}, at(now), DEFAULT_SPAN)

    for mark in (*range(240, now, 120), *range(1485, now, 15), *range(now - 15, now + 1)):
        assert str(max(start for start in starts if start <= mark)) in kept
    assert len(kept) <= 40
