"""Members take snapshots in evenly spaced turns throughout the day."""

import datetime as dt
import itertools
import re

import pytest

from inventory.model import EtcdSettings
from inventory.snapshot_times import LONGEST, calendar
from inventory.topology import MAX_ETCD_MEMBERS


def minutes_of(expressions: list[str]) -> list[int]:
    """Return the minutes of the day that `*-*-* H,…:M,…:00 UTC` expressions match."""
    minutes = []
    for expression in expressions:
        matched = re.fullmatch(r"\*-\*-\* ([\d,]+):([\d,]+):00 UTC", expression)
        assert matched is not None, expression
        minutes += [int(hour) * 60 + int(minute) for hour in matched[1].split(",") for minute in matched[2].split(",")]
    return sorted(minutes)


@pytest.mark.parametrize("interval", [5, 7, 15, 45, 60, 90, LONGEST])
@pytest.mark.parametrize("members", [1, 3, 5, MAX_ETCD_MEMBERS])
def test_every_turn_is_taken_by_one_member_and_every_member_has_some(interval: int, members: int) -> None:
    shares = [minutes_of(calendar(interval, members, position)) for position in range(members)]

    assert all(shares)
    assert sorted(minute for share in shares for minute in share) == list(range(0, 24 * 60, interval))


def test_by_default_each_of_three_members_takes_one_every_45_minutes() -> None:
    share = minutes_of(calendar(EtcdSettings().snapshot_interval, 3, 1))
    assert dt.timedelta(minutes=share[0]) == dt.timedelta(minutes=15)
    assert {later - earlier for earlier, later in itertools.pairwise(share)} == {45}


def test_schedule_is_empty_when_snapshots_are_disabled() -> None:
    assert calendar(0, 3, 1) == []
