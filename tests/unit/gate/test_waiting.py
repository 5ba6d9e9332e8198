"""The polling helpers fail when their condition is never met."""

import asyncio

import pytest

from tests.waiting import eventually, until, until_equal, until_passes


def test_eventually_returns_the_first_true_result() -> None:
    assert eventually(iter([None, 0, "ready"]).__next__) == "ready"


def test_eventually_reports_the_condition_and_its_last_result() -> None:
    with pytest.raises(AssertionError, match=r"waiting for: a Pod; last result: \[\]"):
        eventually(list, "a Pod", timeout=0)


def test_eventually_rejects_an_asynchronous_condition() -> None:
    loop = asyncio.new_event_loop()
    with pytest.raises(TypeError, match="await until"):
        eventually(loop.create_future)
    loop.close()


async def test_until_awaits_the_condition() -> None:
    results = iter([False, "ready"])

    assert await until(lambda: asyncio.sleep(0, next(results))) == "ready"


async def test_until_limits_a_condition_that_hangs() -> None:
    with pytest.raises(TimeoutError):
        await until(asyncio.Event().wait, timeout=0.01)


async def test_only_until_passes_retries_after_a_missing_key() -> None:
    empty: dict[str, str] = {}
    with pytest.raises(KeyError):
        await until(lambda: empty["status"])
    with pytest.raises(AssertionError, match="last result: KeyError: 'status'"):
        await until_passes(lambda: empty["status"], "a status", timeout=0.02)


async def test_until_equal_accepts_a_false_value_and_reports_a_different_one() -> None:
    await until_equal(iter([["a"], []]).__next__, [])
    with pytest.raises(AssertionError, match=r"waiting for: 2; last result: .*1"):
        await until_equal(lambda: 1, 2, timeout=0)
