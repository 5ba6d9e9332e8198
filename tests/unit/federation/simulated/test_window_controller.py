"""The controller of the maintenance window in a whole control plane. The tests play the hosts and the federation."""

import asyncio
import contextlib
import dataclasses

import pytest
from msgspec.structs import replace

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, NODES, PODS, SECRETS, named
from cluster.client.rest import ApiClient
from cluster.clock import unix_time, utc_now
from cluster.data.leases import maintenance as announcements
from cluster.host_maintenance.channels import NodeChannel
from cluster.machinery.objects import name_of
from cluster.machinery.status_errors import Forbidden
from cluster.maintenance.decide import JOB_SECONDS
from cluster.maintenance.handshake import NOTICE_SECONDS
from cluster.maintenance.health import IGNORED
from cluster.maintenance.permission import ANSWER, NAME, NAMESPACE, STOPPED, Answer, request_in
from cluster.maintenance.records import Phase, Report, encode, notices_in, problems_in, progress_in
from cluster.pki import vouching
from cluster.single_process.hollow.pod_status import RUN_SECONDS
from inventory.settings_model import MaintenanceWindow
from provisioner.phases.maintenance_window import config_map, record_command
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.stack import real_member


class Site:
    def __init__(self, api, names):
        self.api, self.rebooted, self.cordons = api, [], set()
        self.first, self.second = names
        self.reports = {name: Report(0, "first", is_control_plane=True) for name in names}

    async def stored(self):
        return await self.api.get(CONFIG_MAPS, NAME, namespace=NAMESPACE)

    async def annotate(self, key, value):
        await self.api.patch(CONFIG_MAPS, NAME, {"metadata": {"annotations": {key: value}}}, namespace=NAMESPACE)

    async def cordoned(self):
        return {name_of(node) for node in (await self.api.list(NODES))["items"] if node["spec"].get("unschedulable")}

    async def deploy(self, replicas, node, *, budget=False):
        labels = {"app": "web"}
        pod = {"nodeSelector": {"kubernetes.io/hostname": node}, "containers": [{"name": "web", "image": "web"}]}
        spec = {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        }
        await self.api.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec}, namespace="default")
        if budget:
            body = {"metadata": {"name": "web"}, "spec": {"minAvailable": 1, "selector": spec["selector"]}}
            await self.api.create(named("poddisruptionbudgets.policy"), body, namespace="default")

    async def run(self, seconds, until=None):
        """Let the hosts complete each step immediately, and return the progress."""
        for _ in range(seconds // 10):
            turn = progress_in(await self.stored()).turn
            if turn and turn.phase is until:
                break
            for name, report in self.reports.items():
                if turn and turn.host == name:
                    self.rebooted += [name] * (turn.phase is Phase.REBOOTING)
                    boot_id = "second" if name in self.rebooted else "first"
                    self.reports[name] = replace(
                        report, installed_for=turn.id, boot_id=boot_id, needs_reboot=boot_id == "first"
                    )
                status = {"status": {"nodeInfo": {"bootID": self.reports[name].boot_id}}}
                await self.api.patch(NODES, name, status, subresource="status")
                await NodeChannel(self.api, name).send(replace(self.reports[name], time=unix_time()))
            self.cordons |= await self.cordoned()
            await asyncio.sleep(10)
        return progress_in(await self.stored())


@contextlib.asynccontextmanager
async def open_site():
    async with real_member(hollow_nodes=2) as api:
        await asyncio.sleep(5)
        names = [name_of(node) for node in (await api.list(NODES))["items"]]
        for name in names:
            await api.patch(NODES, name, {"metadata": {"labels": {vouching.LABEL: "127.0.0.1"}}})
        now = f"{utc_now():%H:%M}"
        await api.create(CONFIG_MAPS, config_map(MaintenanceWindow(start=now, end=now)))
        await asyncio.sleep(NOTICE_SECONDS + 5)
        yield Site(api, names)


@pytest.mark.parametrize("replicas", [1, 2], ids=["before the drain", "during the drain"])
async def test_a_host_whose_budget_blocks_keeps_its_pods_and_the_other_is_patched(stack, replicas):
    async with open_site() as site:
        await site.deploy(replicas, site.first, budget=True)
        await site.api.patch(NODES, site.second, {"spec": {"unschedulable": True}})

        await site.run(500)

        assert (site.rebooted, await site.cordoned()) == ([site.second], {site.second})
        assert site.first in site.cordons, "a cordon makes an operator move its primary"
        assert [pod["status"]["phase"] for pod in (await site.api.list(PODS))["items"]] == ["Running"] * replicas
        [problem] = problems_in(await site.stored(), "c")
        assert "disruption budget" in problem.message
        await record_command(site.api, {}, is_complete=True)
        assert not problems_in(await site.stored(), "c")


@pytest.mark.parametrize("annotated", [DEPLOYMENTS, NAMESPACES], ids=lambda resource: resource.kind)
async def test_an_application_that_stays_down_stops_the_window_until_a_person_resumes_it(stack, annotated):
    async with serving() as listener, open_site() as site:
        receivers = {"metadata": {"name": "hanse-notifications"}, "stringData": {"webhook": f"{listener.url}/hook"}}
        await site.api.create(SECRETS, receivers, namespace=NAMESPACE)
        await site.run(100, until=Phase.REBOOTING)
        await site.deploy(1, "missing")

        await site.run(660)

        assert (site.rebooted, await site.cordoned()) == ([site.first], set())
        assert "Deployment default/web has 0 of 1 Pods ready" in listener.bodies()[-1]["message"]
        assert request_in(await site.stored()), "the federation must not let the next site go"
        await site.annotate(STOPPED, None)
        assert (await site.run(20)).turn is None
        ignored = {"metadata": {"annotations": {IGNORED: "true"}}}
        if annotated is NAMESPACES:  # a tenant cannot remove this one
            await site.api.patch(NAMESPACES, "default", ignored)
        else:
            await site.api.patch(DEPLOYMENTS, "web", ignored, namespace="default")
        assert not (await site.run(130)).is_active
        assert site.rebooted == [site.first, site.second]
        assert [status for status, kind, _ in listener.told() if kind.startswith("Maintenance")] == [
            "firing",
            "resolved",
        ]


async def test_no_host_is_drained_without_the_permission_and_the_receipt_of_the_federation(stack):
    async with open_site() as site:
        await site.api.create(CONFIG_MAPS, {"metadata": {"name": announcements.NAME}}, namespace=NAMESPACE)
        await site.annotate(ANSWER, encode(Answer("earlier", "west is being maintained")))
        assert "west is being maintained" in (await site.run(60)).waiting

        await site.annotate(ANSWER, encode(Answer(request_in(await site.stored()).id)))

        assert "did not confirm" in (await site.run(90)).left_undone[0]
        assert (site.rebooted, site.cordons, request_in(await site.stored())) == ([], set(), None)


async def test_a_grant_alone_does_not_count_while_the_federation_is_down(stack):
    async with open_site() as site:
        await site.annotate(ANSWER, encode(Answer()))
        await site.run(30)
        request = request_in(await site.stored()).id
        await site.annotate(ANSWER, encode(Answer(request, received="")))
        await site.run(20)
        assert not site.cordons

        await site.annotate(ANSWER, encode(Answer(request, received=request_in(await site.stored()).announcement.id)))

        assert f"did not confirm the announced reboot of {site.second}" in (await site.run(200)).left_undone[0]
        assert site.rebooted == [site.first]


@pytest.mark.parametrize("is_skipped", [True, False], ids=["before a change", "after a change"])
async def test_only_a_failure_after_a_change_keeps_the_next_host_from_its_update(stack, is_skipped):
    async with open_site() as site:
        site.reports[site.first] = replace(site.reports[site.first], error="apt has failed.", is_skipped=is_skipped)

        await site.run(150)

        [problem] = problems_in(await site.stored(), "c")
        assert site.rebooted == [site.second] * is_skipped
        assert problem.reason == ("MaintenanceIncomplete" if is_skipped else "MaintenanceStopped")
        assert all(text in problem.message for text in (site.first, "apt has failed"))


async def test_missing_fixes_and_ended_jobs_are_notified_and_a_busy_host_does_not_reboot(stack):
    async with serving() as listener, open_site() as site:
        receivers = {"metadata": {"name": "hanse-notifications"}, "stringData": {"webhook": f"{listener.url}/hook"}}
        await site.api.create(SECRETS, receivers, namespace=NAMESPACE)
        pod = {"nodeName": site.first, "restartPolicy": "Never", "containers": [{"name": "job", "image": "job"}]}
        template = {"metadata": {"annotations": {RUN_SECONDS: "forever"}}, "spec": pod}
        job = {"metadata": {"name": "import"}, "spec": {"backoffLimit": 0, "template": template}}
        await site.api.create(named("jobs.batch"), job, namespace="default")
        bare = {"metadata": {"name": "bare"}, "spec": pod | {"restartPolicy": "Always"}}
        await site.api.create(PODS, bare, namespace="default")
        site.reports[site.first] = replace(site.reports[site.first], missing_fixes="openssl (it is held)")
        site.reports[site.second] = replace(site.reports[site.second], reboot_obstacle="apt is running")

        assert (await site.run(int(JOB_SECONDS))).waiting == "Job default/import is still running"
        progress = await site.run(450)

        assert (site.rebooted, progress.left_undone) == (
            [site.first],
            (f"{site.second} was not rebooted: apt is running.",),
        )
        messages = {body["kind"]: body["message"] for body in listener.bodies()}
        assert f"on {site.first}: openssl (it is held)" in messages["SecurityFixesMissing"]
        assert "Job default/import" in messages["JobsInterrupted"]
        assert "default/bare" in messages["PodsEnded"]
        await record_command(site.api, {site.first: ""}, is_complete=True)
        assert [notice.reason for notice in notices_in(await site.stored(), "c")] == ["JobsInterrupted", "PodsEnded"]


@pytest.mark.parametrize("end", ["closed", "paused", "removed"])
async def test_a_window_that_ends_during_a_drain_uncordons_the_node(stack, end):
    async with open_site() as site:
        await site.deploy(2, site.first, budget=True)
        await site.run(60)
        assert await site.cordoned() == {site.first}

        if end == "closed":
            hour = (utc_now().hour + 12) % 24
            closed = config_map(MaintenanceWindow(start=f"{hour:02}:00", end=f"{hour:02}:30"))
            await site.api.patch(CONFIG_MAPS, NAME, closed, namespace=NAMESPACE)
        elif end == "paused":
            await site.annotate(STOPPED, "release week")
        else:
            await site.api.delete(CONFIG_MAPS, NAME, namespace=NAMESPACE)

        await asyncio.sleep(10)
        assert not await site.cordoned()


@pytest.mark.parametrize("phase", [Phase.ASKING, Phase.REBOOTING])
async def test_a_pause_gives_up_the_turn_in_the_federation_once_no_reboot_is_unfinished(stack, phase):
    async with open_site() as site:
        await site.annotate(ANSWER, encode(Answer()) if phase is Phase.ASKING else None)
        await site.run(100, until=phase)
        first = request_in(await site.stored())

        await site.annotate(STOPPED, "release week")
        await asyncio.sleep(10)
        assert bool(request_in(await site.stored())) == (phase is Phase.REBOOTING)
        assert (await NodeChannel(site.api, site.first).read()).is_active == (phase is Phase.REBOOTING)
        await site.run(70)

        assert (request_in(await site.stored()), site.rebooted) == (None, [site.first] * (phase is Phase.REBOOTING))
        assert "is paused" in problems_in(await site.stored(), "c")[0].message
        await site.annotate(STOPPED, None)
        await site.run(100, until=phase)
        assert request_in(await site.stored()) not in (None, first)


async def test_a_node_can_neither_give_orders_nor_report_for_another(stack):
    async with open_site() as site:
        headers = (("Impersonate-User", f"system:node:{site.first}"), ("Impersonate-Group", "system:nodes"))
        async with ApiClient(dataclasses.replace(site.api.config, impersonate=headers)) as node:
            assert (await NodeChannel(node, site.first).read()).turn is None
            with pytest.raises(Forbidden):
                await node.patch(CONFIG_MAPS, NAME, {"data": {"progress": "{}"}}, namespace=NAMESPACE)
            with pytest.raises(Forbidden):
                await NodeChannel(node, site.second).send(Report(0, "first"))
