"""A wait ends when the obstacle is gone, and otherwise returns the last one."""

import asyncio

import pytest

from cluster.data.copies.copiers.copier import watched
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.waiting import Backoff, Wait, backoff_delay
from tests.fakes import virtual_time


def _wait_for(obstacles: list[str], seconds: float, interval: float | None, cost: float = 0) -> tuple[str, float]:
    """Return the last obstacle and the elapsed time. Each check takes `cost` seconds, and the last result repeats."""
    remaining = iter(obstacles)

    async def run() -> tuple[str, float]:
        wait = Wait(seconds, interval)
        return await wait.last_obstacle(lambda: asyncio.sleep(cost, next(remaining, obstacles[-1]))), wait.elapsed

    return virtual_time.run(run())


def test_ends_as_soon_as_the_obstacle_is_gone() -> None:
    assert _wait_for(["starting", "starting", ""], 60, 5) == ("", pytest.approx(10, abs=0.1))


def test_timeout_returns_the_last_obstacle() -> None:
    assert _wait_for(["starting", "disk full"], 58, 5) == ("disk full", pytest.approx(60, abs=0.1))


def test_checks_once_without_any_time() -> None:
    assert _wait_for(["starting", ""], 0, 5) == ("starting", pytest.approx(0, abs=0.1))


def test_slow_check_is_not_cancelled() -> None:
    assert _wait_for([""], 1, 5, cost=30) == ("", pytest.approx(30, abs=0.1))


def test_default_pause_grows_to_two_seconds() -> None:
    assert _wait_for(["starting", ""], 600, None)[1] == pytest.approx(0.2, abs=0.05)
    shorter, longer = (_wait_for([*["starting"] * checks, ""], 600, None)[1] for checks in (100, 101))
    assert longer - shorter == pytest.approx(2, abs=0.05)


def test_blocking_form() -> None:
    obstacles = iter([["a", "b"], ["b"], [], ["c"], ["d"]])
    assert Wait(60, 0).last_obstacle_blocking(lambda: next(obstacles)) == []
    assert Wait(0, 0).last_obstacle_blocking(lambda: next(obstacles)) == ["c"]


def _copy_during_outage(seconds):
    async def run():
        outage = Wait(seconds)

        async def why_end():
            if not outage.is_over:
                raise ServiceUnavailable("the API server is restarting")
            return ""

        return await watched(asyncio.sleep(300, "copied"), why_end)

    return virtual_time.run(run())


def test_a_copy_outlasts_a_restart_of_the_api_server_but_not_its_loss():
    assert _copy_during_outage(45) == "copied"
    with pytest.raises(ServiceUnavailable):
        _copy_during_outage(200)


def test_a_backoff_doubles_up_to_its_limit_and_starts_again_after_a_success():
    backoff = Backoff(1, 5)
    assert [backoff.delay, *(backoff.fail() for _ in range(5))] == [0, 1, 2, 4, 5, 5]
    backoff.reset()
    assert backoff.fail() == 1


def test_a_backoff_survives_the_failures_of_a_long_outage():
    assert backoff_delay(100_000, 0.1, 30) == 30
