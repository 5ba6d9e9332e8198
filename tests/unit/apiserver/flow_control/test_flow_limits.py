"""Seats of the priority levels: shares, lending and borrowing."""

from hypothesis import given, strategies as st

from cluster.apiserver.flow_control.limits import CATCH_ALL, Demand, LevelSettings, Seats, adjust, divide_seats


def level(name: str, shares: int, lendable: int = 0, borrowing: int | None = None) -> LevelSettings:
    return LevelSettings(name, "", False, shares, lendable, borrowing, queues=8, hand_size=2, queue_length=10)


DEFAULTS = [
    level("leader-election", 10), level("node-high", 40, 25), level("system", 30, 33), level("workload-high", 40, 50),
    level("workload-low", 100, 90), level("global-default", 20, 50), CATCH_ALL,
]  # fmt: skip


def test_default_levels_get_the_same_seats_as_upstream() -> None:
    seats_by_level = divide_seats(600, DEFAULTS)
    assert {name: seats.nominal for name, seats in seats_by_level.items()} == {
        "leader-election": 25, "node-high": 98, "system": 74, "workload-high": 98, "workload-low": 245,
        "global-default": 49, "catch-all": 13,
    }  # fmt: skip
    assert (seats_by_level["workload-low"].minimum, seats_by_level["node-high"].minimum) == (245 - 220, 98 - 24)
    assert seats_by_level["global-default"].maximum == 600


def test_borrowing_limit_caps_a_level() -> None:
    assert divide_seats(100, [level("a", 50, borrowing=20), level("b", 50)])["a"] == Seats(50, 50, 60)


def test_idle_seats_are_lent_to_levels_with_demand() -> None:
    seats = divide_seats(600, DEFAULTS)
    busy = {"global-default": Demand(400, 10, 420, 420)}
    present = adjust(600, seats, frozenset(), busy)
    assert present["global-default"] > 250
    assert present["leader-election"] >= 25
    assert all(present[name] >= seats[name].minimum for name in seats)


def test_smoothed_demand_rises_immediately_and_decays_slowly() -> None:
    risen = Demand.after(100, 5, 110, before=0)
    assert risen.smoothed == 105
    assert 100 < Demand.after(0, 0, 0, before=risen.smoothed).smoothed < 105


@given(
    shares=st.lists(st.tuples(st.integers(0, 100), st.integers(0, 100)), min_size=1, max_size=8),
    demand=st.lists(st.floats(0, 1000), min_size=8, max_size=8),
    server=st.integers(1, 1000),
)
def test_levels_keep_their_minimum_and_the_total_stays_near_the_server_limit(
    shares: list[tuple[int, int]], demand: list[float], server: int
) -> None:
    levels = [level(str(at), share, lendable) for at, (share, lendable) in enumerate(shares)]
    seats = divide_seats(server, levels)
    demands = {str(at): Demand(amount, 0, amount, amount) for at, amount in enumerate(demand[: len(levels)])}
    present = adjust(server, seats, frozenset(), demands)
    assert all(present[name] >= seats[name].minimum for name in seats)
    nominal = sum(level_seats.nominal for level_seats in seats.values())
    assert sum(present.values()) <= max(server, nominal) + len(levels)
