"""Polling ends when the condition holds, and otherwise returns the last reason."""

import asyncio

import pytest

from provisioner.polling import still_pending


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
