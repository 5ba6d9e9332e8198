"""Hold a Lease on the test's event loop, as the controllers' process does."""

import asyncio
import contextlib
import time
from unittest import mock

from cluster.client.leader_election import ElectionSettings, LeaderElector
from tests.fakes.virtual_time import VirtualTimeLoop

_LONG_CALLBACK = 0.1  # seconds


@contextlib.asynccontextmanager
async def leading(client, namespace="default"):
    """Raises LeadershipLost. In virtual time, a callback that blocks the loop advances the clock by its CPU time."""
    loop, run = asyncio.get_running_loop(), asyncio.Handle._run

    def charged(handle):
        began = time.thread_time()
        run(handle)
        if (used := time.thread_time() - began) > _LONG_CALLBACK and isinstance(loop, VirtualTimeLoop):
            loop._leaping.now += used
            print(f"blocked for {used:.1f} s by {getattr(handle._callback, '__self__', handle)!r:.300}")

    elector = LeaderElector(client, namespace=namespace, name="leader", identity="test", settings=ElectionSettings())
    leads = asyncio.Event()

    async def lead():
        leads.set()
        await asyncio.Event().wait()

    async with asyncio.TaskGroup() as tasks:
        election = tasks.create_task(elector.run(lead))
        await leads.wait()
        with mock.patch.object(asyncio.Handle, "_run", charged):
            yield
        election.cancel()
