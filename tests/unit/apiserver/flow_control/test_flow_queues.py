"""Tests queuing, dispatching and rejection in a priority level."""

import asyncio

import pytest

from cluster.apiserver.flow_control.level import Level, Rejected, Seat
from cluster.apiserver.flow_control.limits import LevelSettings


class Clock:
    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        return self.now


def level(seats: int, *, queues: int = 16, hand: int = 2, length: int = 50, exempt: bool = False) -> Level:
    priority_level = Level(LevelSettings("test", "", exempt, 10, 0, None, queues, hand, length), Clock())
    priority_level.set_limit(seats)
    return priority_level


async def settle() -> None:
    for _ in range(3):
        await asyncio.sleep(0)


async def test_free_seat_is_acquired_immediately_and_released_once() -> None:
    priority_level = level(1)
    seat = priority_level.try_enter(1)
    assert seat is not None
    assert priority_level.try_enter(1) is None
    seat.leave()
    seat.leave()
    assert priority_level.used == 0
    assert priority_level.try_enter(1) is not None


async def test_level_without_queues_rejects_when_full() -> None:
    priority_level = level(1, queues=0)
    priority_level.try_enter(1)
    with pytest.raises(Rejected, match="concurrency-limit"):
        await priority_level.wait(7, 1, 1)


async def test_queued_request_gets_the_released_seat() -> None:
    priority_level = level(1)
    first = priority_level.try_enter(1)
    assert first is not None
    waiting = asyncio.create_task(priority_level.wait(7, 1, 5))
    await settle()
    assert priority_level.waiting == 1
    first.leave()
    assert (await waiting).width == 1
    assert (priority_level.waiting, priority_level.used) == (0, 1)


async def test_full_queue_and_timeout_reject_requests() -> None:
    priority_level = level(1, queues=1, hand=1, length=1)
    priority_level.try_enter(1)
    waiting = asyncio.create_task(priority_level.wait(1, 1, 0.05))
    await settle()
    with pytest.raises(Rejected, match="queue-full"):
        await priority_level.wait(2, 1, 1)
    with pytest.raises(Rejected, match="time-out"):
        await waiting
    assert priority_level.waiting == 0


async def test_a_cancelled_wait_keeps_no_seat() -> None:
    priority_level = level(1)
    first = priority_level.try_enter(1)
    assert first is not None
    waiting = asyncio.create_task(priority_level.wait(1, 1, 5))
    await settle()
    first.leave()  # the seat is assigned, but the task has not resumed yet
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert (priority_level.used, priority_level.waiting) == (0, 0)


async def test_request_wider_than_the_level_runs_alone() -> None:
    priority_level = level(4)
    small = priority_level.try_enter(1)
    assert small is not None
    assert priority_level.try_enter(10) is None
    small.leave()
    wide = priority_level.try_enter(10)
    assert wide is not None
    assert priority_level.try_enter(1) is None


async def test_exempt_requests_never_wait() -> None:
    priority_level = level(1, exempt=True)
    assert all(priority_level.try_enter(1) for _ in range(100))


async def test_a_greedy_flow_does_not_starve_another() -> None:
    priority_level = level(2, queues=64, hand=6, length=50)
    clock = priority_level._clock
    assert isinstance(clock, Clock)
    order: list[str] = []

    async def run(name: str, flow: int) -> None:
        seat: Seat = await priority_level.wait(flow, 1, 60)
        order.append(name)
        await asyncio.sleep(0)
        clock.now += 0.01
        seat.leave()

    greedy = [asyncio.create_task(run("greedy", 123456789)) for _ in range(200)]
    await settle()
    modest = [asyncio.create_task(run("modest", 987654321987)) for _ in range(5)]
    await asyncio.gather(*greedy, *modest)
    # Although 200 requests were queued earlier, these all ran within the first few dozen.
    assert max(at for at, name in enumerate(order) if name == "modest") < 60


async def test_demand_is_the_time_average_of_running_and_queued_seats() -> None:
    priority_level = level(1)
    clock = priority_level._clock
    assert isinstance(clock, Clock)
    seat = priority_level.try_enter(1)
    assert seat is not None
    waiting = asyncio.create_task(priority_level.wait(1, 1, 60))
    await settle()
    clock.now += 5
    seat.leave()
    (await waiting).leave()
    clock.now += 5
    average, _, high = priority_level.take_demand()
    assert (average, high) == (1.0, 2.0)
