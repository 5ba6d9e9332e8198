"""Polling ends when the condition holds, and otherwise returns the last reason."""

import asyncio

import pytest

from provisioner.polling import still_pending
from provisioner.transports.base import CommandResult
from provisioner.transports.host_speed import EXPECTED_ROUNDS, MAX_SLOWDOWN
from tests.fakes import virtual_time
from tests.fakes.fake_transport import FakeTransport


async def test_returns_empty_as_soon_as_the_condition_holds() -> None:
    responses = iter(["it starts", "it starts", ""])

    async def query() -> str:
        return next(responses)

    assert await still_pending(query, 5.0, again=0) == ""
    assert next(responses, None) is None, "every result was consumed"


async def test_timeout_returns_the_last_reason() -> None:
    responses = iter(["no answer yet", "disk full"])

    async def query() -> str:
        return next(responses, "disk full")

    assert await still_pending(query, 0.3, again=0.001) == "disk full"


async def test_hanging_check_is_cancelled() -> None:
    async def query() -> str:
        await asyncio.sleep(60)
        return ""

    assert await still_pending(query, 0.1) == "no response"


async def test_exception_from_the_check_propagates() -> None:
    async def query() -> str:
        raise TimeoutError("the question's own")

    with pytest.raises(TimeoutError, match="own"):
        await still_pending(query, 5.0)


@pytest.mark.parametrize(
    ("rounds", "seconds"),
    [
        ([10 * EXPECTED_ROUNDS], 60),
        ([EXPECTED_ROUNDS // 4], 240),
        ([EXPECTED_ROUNDS // 2, EXPECTED_ROUNDS // 2, EXPECTED_ROUNDS], 90),
        ([1], 60 * MAX_SLOWDOWN),
        ([""], 60),
    ],
    ids=["fast", "slow", "recovering", "limit", "unmeasurable"],
)
def test_timeout_passes_at_the_speed_of_the_slowest_host(rounds: list[object], seconds: float) -> None:
    host, measurements = FakeTransport(), iter(rounds)
    host.answers["python3"] = lambda *_: CommandResult(0, f"{next(measurements, rounds[-1])}\n", "")

    async def wait() -> float:
        began = asyncio.get_running_loop().time()
        assert (
            await still_pending(lambda: asyncio.sleep(7, "starting"), 60, hosts=[FakeTransport(), host]) == "starting"
        )
        return asyncio.get_running_loop().time() - began

    assert virtual_time.run(wait()) == pytest.approx(seconds, abs=1)
