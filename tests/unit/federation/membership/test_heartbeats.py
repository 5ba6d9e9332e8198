"""Heartbeats of pull-mode members are timed by the federation's clock, not the member's."""

import datetime as dt
from typing import Any

from federation.membership.heartbeats import Heartbeats, is_late

CLOCK = dt.datetime(2026, 1, 1, 12, tzinfo=dt.UTC)


def lease(renewed: str, made: str = "2026-01-01T00:00:00Z") -> dict[str, Any]:
    return {"metadata": {"creationTimestamp": made}, "spec": {"renewTime": renewed}}


def test_lease_change_is_a_heartbeat_but_a_preexisting_lease_is_not() -> None:
    received = Heartbeats()
    assert received.observe("east", None, 100.0, CLOCK) is None
    assert received.observe("east", lease("2031-01-01T00:00:00Z"), 102.0, CLOCK) is None
    assert received.observe("east", lease("2031-01-01T00:00:02Z"), 104.0, CLOCK) == 104.0
    assert received.observe("east", lease("2031-01-01T00:00:02Z"), 106.0, CLOCK) == 104.0
    assert received.observe("east", None, 108.0, CLOCK) == 104.0


def test_newly_created_lease_counts_as_a_heartbeat_immediately() -> None:
    assert Heartbeats().observe("east", lease("x", "2026-01-01T11:59:58Z"), 100.0, CLOCK) == 100.0


def test_two_heartbeats_in_one_round_do_not_cause_a_miss_in_the_next() -> None:
    assert not is_late(100.0, 102.9)
    assert is_late(100.0, 103.1)
    assert is_late(None, 0.0)


def test_removed_member_is_forgotten() -> None:
    received = Heartbeats()
    received.observe("east", lease("x", "2026-01-01T11:59:58Z"), 100.0, CLOCK)
    received.forget_others({"west"})
    assert received.observe("east", None, 102.0, CLOCK) is None
