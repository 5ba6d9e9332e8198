"""The clock of the simulations never stands still while a task waits for it."""

import asyncio

import pytest


async def test_timeout_of_a_rounding_error_advances_the_clock():
    loop = asyncio.get_running_loop()
    await asyncio.sleep(46)
    before = loop.time()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1e-15):
            await asyncio.Event().wait()
    assert loop.time() > before
