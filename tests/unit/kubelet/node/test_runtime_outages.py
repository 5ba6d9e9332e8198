"""A Node stays Ready while its container runtime restarts, as it does in every upgrade."""

import asyncio

from cluster.api import resources
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.registration import RUNTIME_RESTART_SECONDS, NodeRegistration
from cluster.kubelet.node.status import MachineFacts
from cluster.kubelet.runtime.interface import ContainerRuntimeError
from cluster.machinery.causes import Cause, cause_of
from tests.fakes import virtual_time
from tests.fakes.fake_runtime import FakeRuntime
from tests.fakes.memory_api import MemoryApi, MemoryClient

SETTINGS = KubeletSettings(node_name="a", node_ips=("10.0.0.1",))


class StoppableRuntime(FakeRuntime):
    is_down = True

    async def status(self):
        if self.is_down:
            raise ContainerRuntimeError("connection refused", "UNAVAILABLE")
        return await super().status()


def test_only_a_lasting_outage_makes_a_ready_node_not_ready():
    async def play():
        client, runtime = MemoryClient(MemoryApi()), StoppableRuntime()
        registration = NodeRegistration(SETTINGS, MachineFacts(2, 2**32, 2**36), client, runtime)
        running = asyncio.create_task(registration.run())

        async def readiness(seconds, *, is_down):
            """Return the successive values of the condition Ready."""
            runtime.is_down, seen = is_down, []
            for _ in range(int(seconds)):
                await asyncio.sleep(1)
                conditions = (await client.get(resources.NODES, "a"))["status"]["conditions"]
                seen += (each["status"] for each in conditions if each["type"] == "Ready")
            return list(dict.fromkeys(seen))

        assert await readiness(5, is_down=True) == ["False"]
        for _ in range(3):
            assert await readiness(5, is_down=False) == ["True"]
            assert await readiness(RUNTIME_RESTART_SECONDS - 1, is_down=True) == ["True"]
            assert "connection refused" in registration.network_error
        assert await readiness(SETTINGS.status_interval + 2, is_down=True) == ["True", "False"]
        assert cause_of(registration.node) == Cause("ContainerRuntimeDown")
        assert await readiness(5, is_down=False) == ["True"]
        assert cause_of(registration.node) is None
        runtime.network_ready = False
        assert await readiness(SETTINGS.status_interval + 2, is_down=False) == ["True", "False"]
        assert cause_of(registration.node) == Cause("NetworkNotReady")
        running.cancel()

    virtual_time.run(play())
