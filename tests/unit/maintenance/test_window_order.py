"""The order of the hosts in windows that are too short for all of them."""

import dataclasses

import pytest

from cluster.maintenance.decide import Observed, advance, begin
from cluster.maintenance.records import Progress, Report
from cluster.maintenance.window import Window

WINDOW = Window(days=("mon",), start="02:00", end="03:00", time_zone="UTC", updates="all", reboot_seconds=300)
REPORTS = {
    name: Report(0, "boot", name.startswith("m"), installed_for="turn") for name in ("m1", "m2", "w1", "w2", "w3")
}
OPEN = Observed(
    window=WINDOW,
    is_open=True,
    reports=REPORTS,
    host_fault="",
    application_fault="",
    refusal="",
    seconds_in_phase=0,
    seconds_healthy=0,
    seconds_obstructed=0,
    reboot_obstacle="",
)


@pytest.mark.parametrize(
    ("turns", "windows"),
    [
        (2, ["w1 w2", "w3 m1", "w1 m2", "w2 w3"]),
        (3, ["w1 w2 w3", "w1 m1 m2", "w2 w3 w1"]),
        (5, ["w1 w2 w3 m1 m2", "w1 w2 w3 m1 m2"]),
    ],
)
def test_a_window_begins_with_a_worker_and_then_takes_the_hosts_that_the_last_did_not_reach(turns, windows):
    progress = Progress()
    for expected in windows:
        progress = begin(progress, "now")
        while progress.is_active:
            progress = advance(progress, dataclasses.replace(OPEN, is_open=len(progress.done) < turns), "turn")
        assert " ".join(progress.done) == expected


def test_the_next_host_waits_for_a_replica_without_stopping_the_window():
    seen = dataclasses.replace(OPEN, awaited_replica="claim shop/db has no current replica", seconds_in_phase=3600)

    progress = advance(begin(Progress(), "now"), seen, "turn")

    assert (progress.turn, progress.waiting) == (None, seen.awaited_replica)
    assert advance(progress, OPEN, "turn").turn.host == "w1"
