"""The records of a standby's copies, which the users of its namespace can write, their series, and reading times."""

import datetime as dt
import itertools
import json
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from cluster.data.applications.contents import Contents, Files, contents_patch, copy_of
from cluster.data.backups.restore import was_set_aside_by
from cluster.data.backups.times import parse_time
from cluster.data.errors import BackupError
from cluster.data.kinds import RETAINED_REASON, SET_ASIDE_BY
from cluster.data.standbys.record import StandbyCopy, Suspicion, decode_copy, decode_series, encode_series
from cluster.data.standbys.series import MAX_POINTS, with_point
from cluster.machinery.patches import merge_patch


def copy(name, sequence, *claims):
    time = dt.datetime.fromtimestamp(sequence, dt.UTC)
    kind = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"accessModes": ["ReadWriteOnce"]}}
    return StandbyCopy(
        name=name,
        origin="east-1",
        sequence=sequence,
        **dict.fromkeys(("time", "source_time", "backup_time"), time),
        claims={claim: {**kind, "metadata": {"name": claim}} for claim in claims},
        contents={claim: Contents(claim, f"id-{claim}") for claim in claims},
        volumes={claim: f"pvc-{claim}" for claim in claims},
    )


OLD = copy("standby-1-old", 3, "a", "b")
MIXED = copy("standby-1-new", 9, "a").with_earlier(OLD.part("b"))


def test_a_record_is_read_also_in_its_first_format():
    assert decode_copy(MIXED.encode(), "the record") == MIXED
    released = {key: value for key, value in json.loads(OLD.encode()).items() if value not in ([], {})}
    assert decode_copy(json.dumps(released | {"format": 1}).encode(), "the record") == OLD


def test_a_claim_keeps_the_name_and_the_age_of_its_own_copy():
    later = copy("standby-1-last", 12, "a").with_earlier(MIXED.part("b"))
    assert (later.copy_of("a"), later.copy_of("b"), later.earlier) == (later.name, OLD.name, {"b": OLD.time})
    claim = {"metadata": {"name": "b", "uid": "1"}, "spec": {"volumeName": "b"}}
    restored = [
        merge_patch.apply(claim, contents_patch(claim, copy_of(OLD.contents["b"], number))) for number in (3, 4)
    ]
    assert [later.is_contained_in({"b": each}) for each in restored] == [False, True]


@pytest.mark.parametrize(
    "change",
    [
        {"name": "../../other/copies/a/activate?replace=yes&"},
        {"name": "standby-1-a\n"},
        {"earlier_copies": {"b": {"name": ".."}}},
        {"earlier_copies": {"b": None}},
        {"sequence": -1},
        {"renamed": ["c"]},
        {"volumes": {"a": "../a"}},
        {"volumes": {"a": "pvc-b"}},
        {"contents": {"a": None}},
        {"claims": {"a": {"metadata": {"name": "b"}}}},
        {"claims": {"a": {"metadata": {"labels": ["a"]}}}},
        {"claims": {"a": {"kind": "Pod"}}},
        {"secrets": [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}]},
        {"secrets": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "../a"}}]},
        {"pods": [{"metadata": {"name": "a"}, "spec": {}}] * 301},
        {"pods": [{"metadata": {"name": "a"}, "spec": {"volumes": ["a"]}}]},
    ],
)
def test_an_invalid_record_is_rejected(change):
    with pytest.raises(BackupError, match="cannot read the record"):
        decode_copy(json.dumps(merge_patch.apply(json.loads(MIXED.encode()), change)).encode(), "the record")


@pytest.mark.parametrize(
    ("annotations", "expected"),
    [
        ({SET_ASIDE_BY: "1", RETAINED_REASON: "other words"}, True),
        ({SET_ASIDE_BY: "2", RETAINED_REASON: "it has the data of a from before the restore 1"}, False),
        ({RETAINED_REASON: "it has the data of a from before the restore 1"}, True),
    ],
)
def test_a_restore_finds_the_claims_that_it_has_set_aside(annotations, expected):
    assert was_set_aside_by({"metadata": {"annotations": annotations}}, "1") == expected


def taken_at(seconds, origin=OLD.origin):
    time = OLD.time + dt.timedelta(seconds=seconds)
    return replace(OLD, name=f"standby-1-{seconds}", time=time, until=time + dt.timedelta(seconds=1), origin=origin)


@pytest.mark.parametrize(("interval", "hours"), [(7, 3), (31, 24), (600, 168)])
def test_the_series_is_dense_at_first_and_reaches_back_as_far_as_asked(interval, hours):
    series, span, restored = [], dt.timedelta(hours=hours), hours * 1800 + 1234
    copies = [taken_at(time, "a" if time < restored else "b") for time in range(0, hours * 4500, interval)]
    for previous, current in itertools.pairwise(copies):
        series = with_point(series, previous, current, span)
        assert len(series) < MAX_POINTS

    for earlier, later in itertools.pairwise([*series, current]):
        age = (current.time - earlier.time).total_seconds()
        widest = 60 if age <= 900 else 1000 if age <= 7200 else hours * 300 + 1000
        assert (later.time - earlier.time).total_seconds() <= max(widest, 2 * interval * (interval > 60))
    assert span * 0.9 < current.time - series[0].time < span
    assert [each for each in copies if each.origin == "a"][-1] in series
    assert decode_series(encode_series(series), "a Secret") == series


@pytest.mark.parametrize("hours", [0, 1])
def test_the_point_from_before_a_claim_looked_emptied_stays_as_long_as_the_suspicion(hours):
    span, first, intact = dt.timedelta(hours=hours), taken_at(0), taken_at(5)
    suspected = {"a": Suspicion(intact.name, Files(1, 100_000), intact.until)}
    copies = [first, intact, *(replace(taken_at(time), suspected=suspected) for time in (10, 15, 8000))]
    series = []
    for previous, current in itertools.pairwise(copies):
        series = with_point(series, previous, current, span)

    assert (series, decode_copy(current.encode(), "the record")) == ([intact], current)
    assert intact not in with_point(series, current, taken_at(8005), span)


def test_a_suspicion_with_an_invalid_point_is_rejected():
    with pytest.raises(BackupError, match="cannot read"):
        decode_copy(replace(OLD, suspected={"a": Suspicion("a; b", Files(), OLD.time)}).encode(), "the record")


def test_a_claim_that_was_not_copied_is_retained_without_those_whose_writes_the_application_has():
    claim = {"metadata": {"name": "a", "uid": "1"}, "spec": {"volumeName": "a"}}
    moved = merge_patch.apply(claim, contents_patch(claim, copy_of(MIXED.contents["a"])))
    assert list(OLD.unmerged_part({"a": moved}).claims) == []
    assert (
        list(MIXED.unmerged_part({"a": moved}).claims) == list(OLD.unmerged_part({"a": moved}, ["b"]).claims) == ["b"]
    )
    assert MIXED.unmerged_part({"a": claim}) == MIXED


@pytest.mark.parametrize("content", [b"text", encode_series([replace(OLD, backup="a; b")])])
def test_an_invalid_series_is_rejected(content):
    with pytest.raises(BackupError, match="cannot read"):
        decode_series(content, "a Secret")


BERLIN = ZoneInfo("Europe/Berlin")
NOW = dt.datetime(2026, 10, 25, 13, 0, tzinfo=dt.UTC)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10m", "10-25T12:50:00"),
        ("1h30m", "10-25T11:30:00"),
        (" 5 Minutes ago", "10-25T12:55:00"),
        ("1.5d", "10-24T01:00:00"),
        ("now", "10-25T13:00:00"),
        ("13:05", "10-25T12:05:00"),
        ("9:05:30", "10-25T08:05:30"),
        ("12:05 UTC", "10-25T12:05:00"),
        ("1pm", "10-25T12:00:00"),
        ("12:30am", "10-24T22:30:00"),
        ("yesterday 14:05", "10-24T12:05:00"),
        ("2026-10-20", "10-19T22:00:00"),
        ("2026-10-20 14:05 -0500", "10-20T19:05:00"),
        ("2026-10-20 14:05:01.25+00", "10-20T14:05:01.25"),
        ("2026-10-20T14:05:01Z", "10-20T14:05:01"),
        ("02:30", "10-25T00:30:00"),  # it happened twice
        ("2026-03-29 02:30", "03-29T00:30:00"),  # it was skipped
    ],
)
def test_times_are_read_as_people_write_them(text, expected):
    assert parse_time(text, NOW, BERLIN) == dt.datetime.fromisoformat(f"2026-{expected}Z")


@pytest.mark.parametrize(
    "text", ["", "10", "-10m", "10x", "25:00", "13pm", "03/04/2026", "2026-02-30", "999999999w", "utc", "0001-01-01"]
)
def test_other_text_is_rejected(text):
    with pytest.raises(ValueError, match="is not a time; give an age"):
        parse_time(text, NOW, BERLIN)


def test_the_future_is_rejected_with_the_current_time():
    with pytest.raises(ValueError, match="in the future: it is 2026-10-25 14:00:00 CET now"):
        parse_time("14:05", NOW, BERLIN)
