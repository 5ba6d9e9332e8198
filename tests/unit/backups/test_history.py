"""Identities, the order of backups, and the choice among them."""

import datetime as dt
import itertools

import msgspec
import pytest

from cluster.controller_manager.backups.runs import history_summary
from cluster.data.applications.contents import (
    Contents,
    Files,
    contents_of,
    contents_patch,
    copy_of,
    is_lost,
    lost_patch,
    was_emptied,
)
from cluster.data.backups.backup import BackupRequest
from cluster.data.backups.history.choice import Choice, choose
from cluster.data.backups.history.continuity import breaks_with
from cluster.data.backups.history.lines import Backup, Consistency, current_line, in_order, numbered, restorable
from cluster.data.backups.history.retention import kept
from cluster.data.errors import BackupError
from cluster.data.kinds import MAY_BE_EMPTIED
from cluster.data.repositories.repository import Repository, parse_location
from cluster.machinery.patches import merge_patch
from provisioner.cli.backup.schedule_objects import apply_schedule

CLAIM = {"metadata": {"name": "data", "uid": "1"}, "spec": {"volumeName": "a"}}
FIRST = Contents("data", "first")


def backup(name, hour=0, contents=(FIRST,), **fields):
    time = dt.datetime(2027, 1, 1, hour, tzinfo=dt.UTC)
    fields = {"origin": "east", "schedule": "db", "claims": tuple(entry.claim for entry in contents), **fields}
    return Backup(name=name, time=time, consistency=Consistency.LIVE, contents=contents, **fields)


def released(name, hour, **fields):
    return backup(name, hour, (), claims=("data",), **fields)


def written(*backups):
    """Return the catalog after the backups were written one after the other."""
    catalog = []
    for entry in backups:
        catalog.append(numbered(entry, catalog) if entry.contents or not entry.claims else entry)
    return in_order(reversed(catalog))


@pytest.mark.parametrize("other", [{"metadata": {"uid": "2"}}, {"spec": {"volumeName": "b"}}])
def test_identity_is_not_inherited_by_another_claim_or_volume(other):
    restored = merge_patch.apply(CLAIM, contents_patch(CLAIM, copy := copy_of(FIRST, 3)))
    assert contents_of(restored) == copy
    assert (copy.has("first", 3), copy.has("first", 4)) == (True, False)
    recreated = contents_of(merge_patch.apply(restored, other))
    assert (recreated.id in (copy.id, contents_of(CLAIM).id), recreated.ancestors) == (False, ())


@pytest.mark.parametrize(
    "forged", [Contents("data", "a,b"), Contents("data", "a", (("b", 1),) * 9), Contents("data", "")]
)
def test_invalid_identity_is_ignored(forged):
    assert contents_of(merge_patch.apply(CLAIM, contents_patch(CLAIM, forged))) == contents_of(CLAIM)


def test_lost_mark_is_not_inherited():
    lost = merge_patch.apply(CLAIM, lost_patch(CLAIM, "its host is gone"))
    assert (is_lost(lost), is_lost(merge_patch.apply(lost, {"metadata": {"uid": "2"}}))) == (True, False)


def small(*sizes, root=1):
    return Files(len(sizes), sum(size for _, size in sizes), 5, 5, root, sizes)


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        pytest.param(small(), small(), False, id="always empty"),
        pytest.param(small((2, 9)), small(), True, id="no files"),
        pytest.param(small((2, 9)), small((2, 9), root=7), True, id="another disk"),
        pytest.param(small((2, 90000)), small((2, 100)), True, id="created again with the same inode"),
        pytest.param(small((2, 90000)), small((3, 100)), True, id="created again"),
        pytest.param(small((2, 1652), (3, 40)), small((4, 294), (5, 40)), False, id="small files written again"),
        pytest.param(small((2, 9000)), small((2, 100)), False, id="small log compacted"),
        pytest.param(small((2, 90000)), small((3, 80000)), False, id="saved by renaming"),
        pytest.param(small((2, 12)), small((2, 2)), False, id="shorter value"),
        pytest.param(small((2, 8192), (3, 4000000)), small((2, 16384)), False, id="log truncated"),
        pytest.param(Files(200, 9, 1, 5), Files(200, 9, 6, 7), True, id="initialized again"),
        pytest.param(Files(200, 9, 1, 5), Files(20, 1, 1, 7), False, id="tables dropped"),
    ],
)
def test_emptied_volume_is_inferred_from_its_files(before, now, expected):
    assert was_emptied(CLAIM, before, now) is expected
    assert not was_emptied({"metadata": {"annotations": {MAY_BE_EMPTIED: "true"}}}, before, now)


def test_a_log_that_is_truncated_while_the_claim_changes_its_node_does_not_empty_it():
    replicated = {**CLAIM, "status": {"conditions": [{"type": "SurvivesNodeLoss"}]}}
    before, renumbered = small((2, 8192), (3, 4000000)), small((9, 16384))
    assert (was_emptied(CLAIM, before, renumbered), was_emptied(replicated, before, renumbered)) == (True, False)
    assert was_emptied(replicated, small((2, 90000)), small((3, 100)))


def test_backups_of_an_older_release_keep_their_place_whatever_the_clock_says():
    catalog = written(
        released("a", 1), released("b", 20), backup("c", 9), backup("d", 2), released("e", 21), backup("f", 3)
    )
    assert [entry.name for entry in catalog] == list("abcdef")


def test_later_backups_of_an_older_release_may_be_a_later_line():
    catalog = written(released("a", 1, origin="north"), backup("b", 2, generation=2))
    assert not current_line(catalog, "db").rivals
    catalog = in_order([*catalog, released("c", 3, origin="west")])
    assert [entry.name for entry in current_line(catalog, "db").rivals] == ["c"]


@pytest.mark.parametrize(
    ("later", "chosen"),
    [
        pytest.param(backup("b", schedule=""), "b", id="same contents"),
        pytest.param(backup("b", contents=(copy_of(FIRST, 1),), schedule=""), "b", id="restored"),
        pytest.param(backup("b", contents=(Contents("data", "new"),), unrelated=True), "a", id="unrelated"),
        pytest.param(backup("b", contents=(Contents("data", "new"),), schedule=""), None, id="replaced"),
        pytest.param(backup("b", contents=(), schedule=""), None, id="no claims"),
        pytest.param(backup("b", schedule="", selection="1"), None, id="fewer objects"),
        pytest.param(backup("b", contents=(copy_of(FIRST, 1),), origin="staging"), None, id="rehearsal"),
        pytest.param(backup("b", contents=(copy_of(FIRST, 1),), origin="west", generation=1), "b", id="failover"),
    ],
)
def test_default_is_a_backup_that_supersedes_all_others(later, chosen):
    catalog = written(backup("a", 9), later)
    if chosen:
        assert choose(catalog, Choice()).name == chosen
    else:
        with pytest.raises(BackupError, match=r"several backups .*: b \(origin .*; a \(origin east, claims data\)"):
            choose(catalog, Choice())


def at(hour, minute=0):
    return dt.datetime(2027, 1, 1, hour, minute, tzinfo=dt.UTC)


def test_a_time_chooses_the_last_backup_that_had_ended():
    catalog = written(
        backup("a", 1, until=at(1, 10)), backup("b", 2, until=at(2, 10)), backup("c", 3, until=at(3), unrelated=True)
    )
    assert [choose(catalog, Choice(at=time)).name for time in (at(2, 9), at(2, 10), at(9))] == ["a", "b", "b"]
    assert choose(catalog, Choice(before=at(2, 9))).name == "b"
    with pytest.raises(BackupError, match=r"no backup is as old as .*01:09:00Z. The oldest one is a, .*01:10:00Z"):
        choose(catalog, Choice(at=at(1, 9)))


def test_a_time_crosses_origins_but_not_into_one_that_was_cut_off():
    east, west = {"generation": 1}, {"generation": 2, "origin": "west"}
    catalog = written(backup("a", 1, **east), backup("b", 2, **west), backup("c", 3, **east), backup("d", 4, **west))
    assert [choose(catalog, Choice(at=at(hour))).name for hour in (1, 2, 3, 4)] == ["a", "b", "b", "d"]
    assert choose(catalog, Choice(at=at(3), origin="east")).name == "c"
    after_retention = [entry for entry in catalog if entry.name != "b"]
    of_older_release = [msgspec.structs.replace(entry, superseded=False) for entry in catalog]
    assert [entry.name for entry in restorable(after_retention)] == ["a", "d"]
    assert [entry.name for entry in restorable(of_older_release)] == ["a", "b", "d"]


def test_a_time_prefers_the_namespace_to_its_rehearsal_and_does_not_guess_the_application():
    catalog = written(backup("a", 1), backup("b", 2, (copy_of(FIRST, 1),), origin="staging"))
    assert [choose(catalog, Choice(at=at(3)), origin).name for origin in ("east", "staging", "new")] == ["a", "b", "b"]
    with pytest.raises(BackupError, match="several backups"):
        choose(written(backup("a", 1), backup("b", 2, (Contents("logs", "x"),), schedule="logs")), Choice(at=at(3)))


@pytest.mark.parametrize("count", [1, 100, 101, 700])
def test_status_lists_the_newest_backups_and_a_selection_of_the_others(count):
    until = at(1) + dt.timedelta(microseconds=1)
    backups = [backup(str(number), until=until, sequence=number + 1) for number in range(count)]
    status = history_summary([*backups, backup("other", schedule="logs")], "db")
    numbers = [int(entry["name"]) for entry in status["backups"]]
    assert (status["backupCount"], len(numbers), numbers[0]) == (count, min(count, 100), 0)
    assert (numbers, numbers[-50:]) == (sorted(set(numbers)), list(range(count))[-50:])
    assert all(later - earlier <= count / 50 + 1 for earlier, later in itertools.pairwise(numbers))
    assert status["backups"][0]["until"] == "2027-01-01T01:00:01Z"


def test_namespace_that_was_restored_prefers_its_own_backups_until_the_original_continues():
    backups = [backup("a", schedule=""), backup("b", contents=(copy_of(FIRST, 1),), schedule="", origin="new")]
    assert choose(written(*backups), Choice(), "new").name == "b"
    with pytest.raises(BackupError, match="several backups"):
        choose(written(*backups, backup("c", schedule="")), Choice(), "new")


@pytest.mark.parametrize(("restored", "names"), [(1, {"b", "c"}), (2, {"c"})])
def test_contents_expire_only_if_their_last_backup_was_restored(restored, names):
    catalog = written(backup("a"), backup("b"), backup("c", contents=(copy_of(FIRST, restored),)))
    assert kept(catalog, catalog[-1], {"last": 1}) == names


@pytest.mark.parametrize(("restored", "breaks"), [(1, {"data": "ClaimReplaced"}), (2, {})])
def test_copy_from_another_line_continues_only_a_backup_that_it_has_all_of(restored, breaks):
    copy = copy_of(FIRST, restored)
    catalog = written(backup("a"), backup("b"), backup("c", contents=(copy,), origin="west"))
    claims = {"data": merge_patch.apply(CLAIM, contents_patch(CLAIM, copy))}
    assert breaks_with(catalog[1], claims, [copy], ["data"], catalog) == breaks


async def test_schedule_rejects_temporary_keys():
    keys = dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"), "a")
    request = BackupRequest(namespace="a", repository=Repository(parse_location("s3:http://127.0.0.1/b", keys), "a"))
    with pytest.raises(BackupError, match="temporary"):
        await apply_schedule(None, request, "@daily", "UTC")
