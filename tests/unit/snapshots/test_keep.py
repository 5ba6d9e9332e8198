"""Listing snapshots, and the retention policy."""

import datetime as dt
import pathlib
from collections.abc import Iterable

import pytest

from cluster.snapshots.keep import Snapshot, file_name, parsed, snapshots_in, surplus

START = dt.datetime(2026, 3, 1, tzinfo=dt.UTC)
QUARTER = dt.timedelta(minutes=15)


def one(number: int, step: dt.timedelta = QUARTER) -> Snapshot:
    taken = START + number * step
    return Snapshot(pathlib.Path(file_name("dev", taken, number)), "dev", taken, number)


def thinned(snapshots: list[Snapshot], keep: int) -> list[Snapshot]:
    gone = {snapshot.name for snapshot in surplus(snapshots, keep)}
    return [snapshot for snapshot in snapshots if snapshot.name not in gone]


def after(quarters: Iterable[int], keep: int) -> list[Snapshot]:
    """Return the snapshots left after taking one at each quarter hour and pruning each time."""
    kept: list[Snapshot] = []
    for number in quarters:
        kept = thinned([*kept, one(number)], keep)
    return kept


def test_snapshots_are_listed_oldest_first_and_other_files_ignored(tmp_path: pathlib.Path) -> None:
    for hours in (2, 0, 1):
        (tmp_path / file_name("dev-1", START + dt.timedelta(hours=hours), 100 + hours)).touch()
    for name in (".dev.snapshot.half", "other.snapshot", "dev-20261399T000000Z-1.snapshot"):
        (tmp_path / name).touch()

    snapshots = snapshots_in(tmp_path)

    assert [snapshot.revision for snapshot in snapshots] == [100, 101, 102]
    assert (snapshots[0].taken, snapshots[0].cluster) == (START, "dev-1")
    assert snapshots_in(tmp_path / "none") == []
    assert parsed(pathlib.Path("dev")) is None


@pytest.mark.parametrize("keep", [-1, 0, 1])
def test_newest_snapshot_is_always_kept(keep: int) -> None:
    assert thinned([one(0), one(1), one(2)], keep) == [one(2)]


def test_nothing_is_pruned_within_the_limit() -> None:
    assert surplus([one(number) for number in range(48)], 48) == []
    assert len(surplus([one(number) for number in range(49)], 48)) == 1


def test_retention_keeps_recent_then_hourly_then_daily_snapshots() -> None:
    """Twenty days of snapshots, four per hour on the last two, with a limit of 48."""
    kept = after([*range(0, 18 * 96, 4), *range(18 * 96, 20 * 96)], 48)

    newest = kept[-1].taken
    ages = [newest - snapshot.taken for snapshot in kept]
    assert len(kept) == 48
    assert [age for age in ages if age < 16 * QUARTER] == [number * QUARTER for number in reversed(range(16))]
    assert len([age for age in ages if dt.timedelta(hours=4) <= age < dt.timedelta(hours=20)]) >= 16
    assert max(ages) > dt.timedelta(days=14)
    days = {snapshot.taken.date() for snapshot in kept}
    assert days >= {(newest - dt.timedelta(days=back)).date() for back in range(15)}


@pytest.mark.parametrize("keep", [1, 2, 3, 4, 5, 10, 24])
def test_pruning_respects_the_limit_and_is_idempotent(keep: int) -> None:
    kept = after(range(300), keep)
    assert len(kept) == keep
    assert surplus(kept, keep) == []


def test_separate_locations_keep_the_same_snapshots() -> None:
    """Otherwise a snapshot that was fetched and pruned would be fetched again."""
    everywhere = [one(number) for number in range(400)]
    kept = thinned(everywhere, 48)
    here = thinned(everywhere[:300], 48)
    fetched = sorted({*here, *kept}, key=lambda snapshot: snapshot.taken)
    assert thinned(fetched, 48) == kept
