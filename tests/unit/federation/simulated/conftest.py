"""The asynchronous tests in this folder run real API servers and controllers in one process and in virtual time."""

import pytest
import pytest_asyncio

from tests.fakes.virtual_time import VirtualTimeLoop
from tests.federations.simulated.installed import installed_apiserver
from tests.federations.simulated.objects import Objects, TwoMembers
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


@pytest.fixture
async def installed(tmp_path):
    """The same with the files and flags of `federate init`."""
    async with installed_apiserver(tmp_path) as running:
        yield running


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def two_members(tmp_path_factory):
    """A federation of two real control planes with hollow nodes. The module's tests must share one event loop."""
    async with running_apiserver(tmp_path_factory.mktemp("federation")) as running:
        members = await running.add_real_members("east", "west", hollow_nodes=1)
        yield TwoMembers(*map(Objects, (running.api, running.tenant, members["east"], members["west"])))
