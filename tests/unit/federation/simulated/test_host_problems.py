"""A host's report and its silence reach the receiver through a real API server, also with a new leader."""

import asyncio
import contextlib

from cluster.api.resources import LEASES, NODE_LEASE_NAMESPACE, NODES, SECRETS
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.controller_manager.problems.controller import ProblemController
from cluster.host_reports.records import HostReport, UnitFault, UnitState
from cluster.kubelet.node.host_report import keep_host_report
from cluster.machinery.timestamps import format_micro_time
from cluster.notifications.listing import read_problems
from cluster.notifications.receivers import NAME
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.stack import background, real_member


class Host:
    def __init__(self, api):
        self.api, self.report = api, HostReport()
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        self.node = {"metadata": {"name": "a"}, "status": status}

    async def run(self):
        async with background(keep_host_report(self.api, lambda: self.node, lambda: self.report)):
            while True:
                self.node = await self.api.get(NODES, "a")
                spec = {"renewTime": format_micro_time(utc_now()), "leaseDurationSeconds": 40}
                await self.api.patch(LEASES, "a", {"spec": spec}, namespace=NODE_LEASE_NAMESPACE)
                await asyncio.sleep(10)


@contextlib.asynccontextmanager
async def leading(api):
    context = Context(api, SharedInformers(api), ManagerSettings())
    controller = ProblemController(context)
    async with background(context.informers.run()):
        await context.informers.wait_synced()
        async with background(controller.run()):
            yield


async def test_a_stopped_service_and_a_silent_node_are_sent_and_resolved(stack):
    others = "*,-notification-controller,-node-lifecycle-controller"
    async with serving() as listener, real_member(hollow_nodes=0, controllers=others) as api:
        receivers = {"metadata": {"name": NAME}, "stringData": {"webhook": f"{listener.url}/hook"}}
        await api.create(SECRETS, receivers, namespace="kube-system")
        host = Host(api)
        await api.create(NODES, host.node)
        await api.create(LEASES, {"metadata": {"name": "a"}, "spec": {}}, namespace=NODE_LEASE_NAMESPACE)
        async with background(host.run()), leading(api):
            await asyncio.sleep(25)
            written = host.node["metadata"]["resourceVersion"]
            await asyncio.sleep(60)
            assert (host.node["metadata"]["resourceVersion"], listener.told()) == (written, [])
            host.report = HostReport({"cluster-dns": UnitFault(UnitState.STOPPED)}, is_locked=True)
            await asyncio.sleep(200)
            host.report = HostReport({"cluster-dns": UnitFault(UnitState.STOPPED)})
            await asyncio.sleep(20)
            assert listener.told() == [], "a command has only just ended"
            await asyncio.sleep(90)
            host.report = HostReport()
            await asyncio.sleep(90)
            assert listener.told() == [(status, "HostServiceDown", "Host a") for status in ("firing", "resolved")]

        await asyncio.sleep(25)  # the host was the leader's
        async with leading(api):
            await asyncio.sleep(22)
            (problem,) = (await read_problems(api)).problems
            assert (problem.reason, problem.cause) == ("KubeNodeNotReady", "HostSilent")
            await asyncio.sleep(43)
            async with background(host.run()):
                await asyncio.sleep(90)
        assert listener.told()[2:] == [(status, "KubeNodeNotReady", "Node a") for status in ("firing", "resolved")]
