"""The asynchronous tests in this folder run real API servers and controllers in one process and in virtual time."""

import pytest

from tests.fakes.virtual_time import VirtualTimeLoop
from tests.federations.simulated.stack import running_apiserver


def pytest_asyncio_loop_factories():
    return {"virtual": VirtualTimeLoop}


def pytest_itemcollected(item):
    """These tests never wait, but some compute for ten seconds, which takes much longer on a busy machine."""
    item.add_marker(pytest.mark.timeout(180))


@pytest.fixture
async def stack(tmp_path):
    """A new federation API server, without members or controllers."""
    async with running_apiserver(tmp_path) as running:
        yield running
