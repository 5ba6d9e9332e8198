"""Surge during moves: the number of ready replicas does not drop, whatever causes the move."""

import random

import pytest

from federation.api.refs import Ref
from federation.controllers.placement.surge import with_replacement_replicas, with_surge
from federation.placement.plans import Assignment
from federation.placement.reports import Report, are_ready

WEB = Ref("apps", "Deployment", "shop", "web")
NAMES = ("east", "north", "west")


def shares(**counts: int) -> tuple[Assignment, ...]:
    return tuple(Assignment(name, count) for name, count in sorted(counts.items()))


def ready(**counts: int) -> dict[str, Report]:
    return {name: Report("Applied", status={"readyReplicas": count}) for name, count in counts.items()}


def running(assigned: tuple[Assignment, ...]) -> dict[str, int | None]:
    return {one.cluster: one.running for one in assigned}


def test_recovered_member_gets_its_replicas_before_the_others_scale_down() -> None:
    back = with_surge(WEB, shares(east=4), shares(east=2, west=2), ready(east=4))
    assert running(back) == {"east": 4, "west": 2}
    half = with_surge(WEB, back, shares(east=2, west=2), ready(east=4, west=1))
    assert running(half) == {"east": 3, "west": 2}
    assert running(with_surge(WEB, half, shares(east=2, west=2), ready(east=3, west=2))) == {"east": 2, "west": 2}
    # A member that responds but cannot run Pods changes nothing, however long that lasts.
    assert with_surge(WEB, back, shares(east=2, west=2), ready(east=4, west=0)) == back


def test_status_of_a_recently_recovered_member_is_not_trusted_yet() -> None:
    now, reported = shares(east=4), ready(east=4, west=2)  # stale status from before its machines lost power
    back = with_surge(WEB, now, shares(east=2, west=2), reported, unconfirmed={"west"})
    assert running(back) == {"east": 4, "west": 2}
    assert running(with_surge(WEB, back, shares(east=2, west=2), reported)) == {"east": 2, "west": 2}


@pytest.mark.parametrize(
    ("wanted", "west", "runs"),
    [
        ({"east": 1, "west": 1}, 3, {"east": 1, "west": 1}),
        ({"east": 1, "west": 1}, 0, {"east": 2, "west": 1}),
        ({"east": 0, "west": 0}, 0, {"east": 0, "west": 0}),
    ],
    ids=["fewer", "fewer, and one cluster has none ready", "none"],
)
def test_replicas_that_are_no_longer_desired_are_removed_immediately(
    wanted: dict[str, int], west: int, runs: dict[str, int]
) -> None:
    assert running(with_surge(WEB, shares(east=3, west=3), shares(**wanted), ready(east=3, west=west))) == runs


def test_unready_replicas_are_not_kept_as_surge() -> None:
    assert running(with_surge(WEB, shares(east=4), shares(east=2, west=2), {})) == {"east": 2, "west": 2}


def test_replicas_that_are_desired_again_stay_where_they_still_run() -> None:
    reported = shares(east=1, north=0, west=0)  # north was unreachable and has not seen this
    existing = {"north": Report("Applied", status={"replicas": 2, "readyReplicas": 2}), **ready(east=1, west=0)}
    assert running(with_surge(WEB, reported, shares(east=4, north=0, west=0), existing)) == {
        "east": 4,
        "north": 2,
        "west": 0,
    }
    assert with_surge(WEB, reported, reported, existing) == reported


def test_stateful_sets_and_jobs_have_no_surge() -> None:
    for ref in (Ref("apps", "StatefulSet", "shop", "db"), Ref("batch", "Job", "shop", "once")):
        assert running(with_surge(ref, shares(east=4), shares(east=2, west=2), {})) == {"east": 2, "west": 2}


def test_no_history_of_moves_takes_ready_replicas_below_what_is_wanted() -> None:
    """Members start Pods at random times and stop removed Pods immediately."""
    chance = random.Random(15)
    for _ in range(300):
        total = chance.randint(1, 9)
        now = shares(east=total)
        alive = {"east": total, "north": 0, "west": 0}
        for _ in range(12):
            if chance.random() < 0.4:
                cuts = sorted(chance.randint(0, total) for _ in range(2))
                wanted = shares(east=cuts[0], north=cuts[1] - cuts[0], west=total - cuts[1])
            else:
                wanted = shares(**{one.cluster: one.replicas or 0 for one in now})
            now = with_surge(WEB, now, wanted, ready(**alive))
            for one in now:
                most = one.running or 0
                alive[one.cluster] = min(most, alive[one.cluster] + chance.randint(0, 2))
            assert sum(alive.values()) >= total, (now, alive)
        for _ in range(12):  # eventually every member has its planned share
            now = with_surge(WEB, now, shares(**{one.cluster: one.replicas or 0 for one in now}), ready(**alive))
            alive = {one.cluster: one.running or 0 for one in now}
        assert not any(one.surge for one in now)


def test_autoscaled_clusters_replace_the_replicas_of_evicted_copies() -> None:
    def scaled(**counts: int) -> tuple[Assignment, ...]:
        return tuple(Assignment(name, initial=count) for name, count in sorted(counts.items()))

    reported = {name: Report("Applied", status={"replicas": 3, "readyReplicas": 3}) for name in NAMES}
    before, after = scaled(east=3, north=3, west=3), scaled(east=3, west=3)
    moving = with_replacement_replicas(WEB, before, {}, after, reported)
    assert sum(one.least or 0 for one in moving) == 9
    assert not are_ready(WEB, moving, reported)
    # added once, however long the move takes
    assert with_replacement_replicas(WEB, moving, {"north": 3}, after, reported) == moving
    assert with_replacement_replicas(WEB, moving, {}, after, reported) == after
    [fresh] = with_replacement_replicas(WEB, scaled(east=3), {}, scaled(west=1), reported)
    assert (fresh.initial, fresh.least) == (3, 3)


def test_replacement_counts_initial_replicas_that_the_cluster_has_not_seen() -> None:
    """East had no power when the user scaled up."""
    reported = {name: Report("Applied", status={"replicas": count}) for name, count in (("east", 3), ("north", 4))}
    before = Assignment("east", initial=4), Assignment("north", initial=4)
    [left] = with_replacement_replicas(WEB, before, {}, before[:1], reported)
    assert left.least == 8
    [decided] = with_replacement_replicas(WEB, before, {}, (Assignment("east", initial=4, scaled=3),), reported)
    assert decided.least == 7


def test_a_cluster_whose_writes_are_held_keeps_its_replicas_until_the_others_report_theirs() -> None:
    before, assigned = shares(east=2, west=2), shares(east=2, west=0)
    for count, surge in ((0, 2), (1, 1), (2, 0)):
        reports = {**ready(east=count), "west": Report("Pending")}
        assert [copy.surge for copy in with_surge(WEB, before, assigned, reports, pending={"west"})] == [0, surge]
