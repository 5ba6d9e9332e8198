"""The streams of tests/unit/federation/simulated/test_streams.py as the services run them: with uvloop and TLS."""

import pytest
import uvloop

from cluster.kubelet.server import remote_command
from cluster.net import streams
from tests.streams import paths
from tests.streams.harness import BEHAVIORS, check

PATHS = {**paths.NODE, **paths.PROXY, "journal": paths.journal}


@pytest.mark.parametrize("behavior", BEHAVIORS)
@pytest.mark.parametrize("name", PATHS)
def test_stream(tmp_path, monkeypatch, name, behavior):
    for module in (streams, remote_command):
        monkeypatch.setattr(module, "GRACE_SECONDS", 0.2)
    monkeypatch.setattr(streams, "POLL_SECONDS", 0.1)

    async def run():
        async with PATHS[name](paths.Site(tmp_path, has_tls=True)) as route:
            await check(route, behavior, seconds=20)

    uvloop.run(run())
