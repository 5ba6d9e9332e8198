"""Polling ends when the condition holds, and otherwise returns the last reason."""

import asyncio

import pytest

from provisioner.polling import still_pending


async def test_returns_empty_as_soon_as_the_condition_holds() -> None:
    answers = iter(["it starts", "it starts", ""])

    async def ask() -> str:
        return next(answers)

    assert await still_pending(ask, 5.0, again=0) == ""
    assert next(answers, None) is None, "every result was consumed"


async def test_timeout_returns_the_last_reason() -> None:
    answers = iter(["no answer yet", "disk full"])

    async def ask() -> str:
        return next(answers, "disk full")

    assert await still_pending(ask, 0.3, again=0.001) == "disk full"


async def test_hanging_check_is_cancelled() -> None:
    async def ask() -> str:
        await asyncio.sleep(60)
        return ""

    assert await still_pending(ask, 0.1) == "no response"


async def test_exception_from_the_check_propagates() -> None:
    async def ask() -> str:
        raise TimeoutError("the question's own")

    with pytest.raises(TimeoutError, match="own"):
        await still_pending(ask, 5.0)
