"""A generated history can end, and cancel its faults, in the instant in which a member comes back."""

import asyncio
import socket

import pytest
from yarl import URL

from tests.fakes.fake_member import FakeMember


@pytest.mark.parametrize("iterations", range(1, 8))
async def test_a_canceled_return_leaves_no_listener(iterations):
    async with FakeMember("east") as member:
        await member.crash()
        returning = asyncio.create_task(member.come_back())
        for _ in range(iterations):
            await asyncio.sleep(0)
        returning.cancel()
        await asyncio.wait([returning])

    with socket.socket() as client, pytest.raises(ConnectionRefusedError):
        client.connect(("127.0.0.1", URL(member.url).port))
