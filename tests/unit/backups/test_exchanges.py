"""Tasks that share a request to a node."""

import asyncio

import pytest

from cluster.data.copies.instant.exchanges import Exchanges
from cluster.data.errors import BackupError


@pytest.mark.parametrize("canceled", [0, 1])
async def test_nothing_is_sent_for_a_canceled_task_and_the_others_get_their_answers(canceled):
    exchanges, requests = Exchanges(), []

    async def request(entries):
        requests.append(entries)
        return entries

    tasks = {number: asyncio.create_task(exchanges.ask("node", number, request)) for number in range(3)}
    await asyncio.sleep(0)
    tasks.pop(canceled).cancel()
    assert [await asyncio.gather(*tasks.values())] == requests == [list(tasks)]


async def test_slow_entries_go_in_several_requests_that_fail_separately():
    exchanges, running, error = Exchanges(), asyncio.Lock(), BackupError("the node is busy")

    async def request(entries):
        assert not running.locked()
        async with running:
            await asyncio.sleep(0.01)
        if 0 in entries:
            raise error
        return entries

    asking = (exchanges.ask("node", number, request, is_slow=True) for number in range(30))
    assert await asyncio.gather(*asking, return_exceptions=True) == [*[error] * 12, *range(12, 30)]
