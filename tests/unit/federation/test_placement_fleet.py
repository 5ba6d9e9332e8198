"""The placement controller's view of members: lost, recently recovered, or yet to report capacity."""

import datetime as dt
from dataclasses import replace
from typing import Any

import pytest

from federation.caches.fleet import Fleet
from federation.placement.affinity import Affinity
from federation.placement.policies import DEFAULT_POLICY

START = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)


class Clusters:
    """A fake informer that the test controls."""

    def __init__(self) -> None:
        self.now = START
        self.fleet = Fleet(self, lambda: False, lambda: self.now)  # type: ignore[arg-type]

    def add_handler(self, _add: Any, update: Any, _delete: Any) -> None:
        self._update = update

    def tell(self, name: str, phase: str = "Ready", **status: Any) -> None:
        self._update({}, {"metadata": {"name": name}, "status": {"phase": phase, **status}})

    def wait(self, seconds: float) -> None:
        self.now += dt.timedelta(seconds=seconds)


@pytest.fixture
def clusters() -> Clusters:
    return Clusters()


def test_member_is_unconfirmed_for_a_minute_after_recovery(clusters: Clusters) -> None:
    for phase in ("Ready", "Suspect", "Ready"):
        clusters.tell("west", phase)
    assert clusters.fleet.unconfirmed(["west"]) == (frozenset(), None)
    for phase in ("Unreachable", "Ready"):
        clusters.tell("west", phase)
    assert clusters.fleet.unconfirmed(["east", "west"]) == (frozenset({"west"}), 60.0)
    clusters.wait(61)
    assert clusters.fleet.unconfirmed(["west"]) == (frozenset(), None)


def test_new_workloads_wait_briefly_for_a_new_members_capacity(clusters: Clusters) -> None:
    fleet, only_east = clusters.fleet, replace(DEFAULT_POLICY, affinities=(Affinity(frozenset({"east"})),))
    for name in ("east", "west"):
        clusters.tell(name)
    assert fleet.seconds_until_capacity_known(DEFAULT_POLICY) is None  # no member has reported, so all are equal
    clusters.wait(2)
    clusters.tell("east", nodes={"total": 0, "ready": 0})
    assert (fleet.seconds_until_capacity_known(DEFAULT_POLICY), fleet.seconds_until_capacity_known(only_east)) == (
        8.0,
        None,
    )
    clusters.tell("west", "Suspect")
    assert fleet.seconds_until_capacity_known(DEFAULT_POLICY) is None
    clusters.tell("west")
    assert fleet.seconds_until_capacity_known(DEFAULT_POLICY) == 10.0
    clusters.tell("west", nodes={"total": 1, "ready": 1})
    assert fleet.seconds_until_capacity_known(DEFAULT_POLICY) is None
    clusters.tell("north")
    clusters.wait(10)
    assert fleet.seconds_until_capacity_known(DEFAULT_POLICY) is None


def test_a_cluster_without_nodes_can_run_nothing_after_half_a_minute(clusters: Clusters) -> None:
    clusters.tell("west", nodes={"total": 3, "ready": 0})
    assert clusters.fleet.idle(["east", "west"]) == (frozenset(), 30.0)
    clusters.wait(30)
    assert clusters.fleet.idle(["east", "west"]) == (frozenset({"west"}), None)
    clusters.tell("west", nodes={"total": 3, "ready": 1})
    assert clusters.fleet.idle(["west"]) == (frozenset(), None)
