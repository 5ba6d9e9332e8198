"""A real API server in the test's process."""

import pytest

from cluster.client.rest import ApiClient
from cluster.single_process import control_plane
from tests.federations.simulated.stack import own_task


@pytest.fixture
async def admin():
    """An administrator's client for a new API server, without controllers."""
    running = control_plane.running(control_plane.Settings(secure_port=0))
    async with own_task(running) as plane, ApiClient.from_kubeconfig(plane.kubeconfig) as client:
        yield client
