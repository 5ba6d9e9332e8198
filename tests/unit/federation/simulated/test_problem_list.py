"""A cluster's reporter gives one list to the API, the metric and the receivers, with real rights and controllers."""

import asyncio
import json

import pytest

from cluster.api import resources
from cluster.api.problems.kinds import ACKNOWLEDGED, CHECKS, CLUSTER_PROBLEMS, CURRENT, PROBLEMS
from cluster.api.problems.records import place_of
from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.cli_support.notification_test import request_test
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.controller_manager.problems.controller import ProblemController
from cluster.machinery.status_errors import Forbidden, ServiceUnavailable
from cluster.notifications.listing import MAX_IN_NAMESPACE, read_problems
from cluster.notifications.receivers import NAME
from cluster.notifications.reporter import PROBLEM, Reporter
from cluster.problems import Findings, Problem, Ref, Severity
from federation.errors import FederateError
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.stack import background, real_member

DOWN = Problem("Down", "It is down.", about=Ref("Deployment", "default", "web"), severity=Severity.CRITICAL, check="a")
SLOW = Problem("Slow", "It is slow.", about=Ref("Node", name="a"), delay=120, check="a")
OTHERS = "*,-notification-controller"


async def add_receivers(api, **urls):
    metadata = {"name": NAME, "namespace": "kube-system"}
    await api.create(SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": urls})


async def reasons(api):
    return [problem.reason for problem in (await read_problems(api)).problems]


class Leader:
    """Runs a reporter whose checks return `findings`."""

    def __init__(self, api, *problems):
        self.api, self.findings = api, Findings(problems)

    async def find(self):
        return self.findings

    async def run(self):
        secrets = Informer(self.api, SECRETS, namespace="kube-system")
        await asyncio.gather(secrets.run(), Reporter(self.api, secrets, "kube-system", "cluster/c", self.find).run())


async def test_a_missing_receiver_needs_attention_until_it_is_acknowledged_or_added(stack):
    async with serving() as listener, real_member(hollow_nodes=0) as cluster:
        await asyncio.sleep(20)
        [problem], unknown, _ = await read_problems(cluster)
        assert (problem.reason, problem.acknowledged, unknown) == ("NoReceiver", "", "")
        labels = ("NoReceiver", "", "warning", "Receiver", "", "", "receivers", "pending")
        assert PROBLEM.value(*labels) == 1

        note = {"metadata": {"annotations": {ACKNOWLEDGED: "2999-01-01"}}}
        await cluster.patch(CLUSTER_PROBLEMS, place_of(problem)[1].name, note)
        await asyncio.sleep(30)
        assert [each.acknowledged for each in (await read_problems(cluster)).problems] == ["2999-01-01"]
        assert PROBLEM.value(*labels) == 0

        await add_receivers(cluster, webhook=f"{listener.url}/hook")
        assert await request_test(cluster, "kube-system", FederateError) == {"webhook": ""}
        await asyncio.sleep(400)
        assert (await reasons(cluster), listener.told()) == ([], [("firing", "Test", "")])


async def test_a_new_leader_continues_the_list_and_a_stale_one_is_unknown(stack):
    async def state():
        accept = {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
        return json.loads(await cluster.request("GET", CHECKS.path(), headers=accept))["rows"][0]["cells"][-1]

    async with serving() as listener, real_member(hollow_nodes=0, controllers=OTHERS) as cluster:
        await add_receivers(cluster, webhook=f"{listener.url}/hook")
        assert "has not checked" in (await read_problems(cluster)).unknown
        async with background(Leader(cluster, DOWN, SLOW).run()):
            await asyncio.sleep(50)
        before = await read_problems(cluster)
        assert (before.unknown, await state()) == ("", "The list is current.")
        await asyncio.sleep(61)
        assert (await read_problems(cluster)).unknown == await state() != "The list is current."

        async with background(Leader(cluster, DOWN, SLOW).run()):
            await asyncio.sleep(25)
            assert (await read_problems(cluster))[:2] == before[:2]
    assert [kind for _, kind, _ in listener.told()] == ["Down", "Slow"]


async def test_a_check_that_cannot_run_ends_no_problem_also_for_a_new_leader(stack):
    async with serving() as listener, real_member(hollow_nodes=0, controllers=OTHERS) as cluster:
        await add_receivers(cluster, webhook=f"{listener.url}/hook")
        leader = Leader(cluster, DOWN)
        async with background(leader.run()):
            await asyncio.sleep(20)
        leader.findings = Findings([], ["a"])
        async with background(leader.run()):
            await asyncio.sleep(100)
            assert (await reasons(cluster), len(listener.told())) == (["Down"], 1)
            assert "could not run: a." in (await read_problems(cluster)).unknown
            leader.findings = Findings([])
            await asyncio.sleep(50)
            assert (await read_problems(cluster))[:2] == ([], "")
    assert [status for status, _, _ in listener.told()] == ["firing", "resolved"]


async def test_a_webhook_that_rejects_every_write_stops_neither_the_list_nor_the_messages(stack):
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]}
    hook = {"name": "all.hanse.test", "clientConfig": {"service": {"namespace": "default", "name": "gone"}}}
    hook |= {"rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"]}
    kind = resources.named("validatingwebhookconfigurations.admissionregistration.k8s.io")
    async with serving() as listener, real_member(hollow_nodes=0, controllers=OTHERS) as cluster:
        await add_receivers(cluster, webhook=f"{listener.url}/hook")
        await asyncio.sleep(10)
        await cluster.create(kind, {"metadata": {"name": "all"}, "webhooks": [hook]})
        await asyncio.sleep(5)
        async with background(Leader(cluster, DOWN).run()):
            await asyncio.sleep(100)
            assert await reasons(cluster) == ["Down"]
            assert NAME not in [each["metadata"]["name"] for each in (await cluster.list(CONFIG_MAPS))["items"]]
    assert listener.told() == [("firing", "Down", "Deployment default/web")]


async def test_a_viewer_reads_only_the_problems_of_their_namespace_and_a_flood_hides_no_other(stack):
    flood = [Problem("Down", "x", about=Ref("Pod", "kube-public", f"p{n}")) for n in range(MAX_IN_NAMESPACE + 20)]
    binding = {"metadata": {"name": "joe", "namespace": "default"}, "subjects": [{"kind": "User", "name": "joe"}]}
    binding["roleRef"] = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"}

    async def read(path):
        return json.loads(await cluster.request("GET", path, headers={"Impersonate-User": "joe"}))

    async with real_member(hollow_nodes=0, controllers=OTHERS) as cluster:
        await cluster.create(resources.named("rolebindings.rbac.authorization.k8s.io"), binding)
        async with background(Leader(cluster, *flood, DOWN, SLOW).run()):
            await asyncio.sleep(30)
        assert [each["status"]["reason"] for each in (await read(PROBLEMS.path("default")))["items"]] == ["Down"]
        assert (await read(CHECKS.path("", CURRENT)))["status"]["time"]
        for path in (PROBLEMS.path("kube-public"), PROBLEMS.path(), CLUSTER_PROBLEMS.path()):
            with pytest.raises(Forbidden):
                await read(path)
        found = await reasons(cluster)
        assert (found.count("Down"), {"TooManyProblems", "Slow"} <= set(found)) == (MAX_IN_NAMESPACE + 1, True)


class WithoutTheList(ApiClient):
    async def request(self, method, path, **options):
        if CHECKS.group in path:
            raise ServiceUnavailable("the list cannot be read")
        return await super().request(method, path, **options)


async def test_a_list_that_cannot_be_read_stops_no_message(stack):
    async with (
        serving() as listener,
        real_member(hollow_nodes=0, controllers=OTHERS) as cluster,
        WithoutTheList(cluster.config) as client,
    ):
        await add_receivers(cluster, webhook=f"{listener.url}/hook")
        async with background(Leader(client, DOWN).run()):
            await asyncio.sleep(40)
        assert "has not checked" in (await read_problems(cluster)).unknown
    assert listener.told() == [("firing", "Down", "Deployment default/web")]


class WithPrometheus(ApiClient):
    alerts = None

    async def request(self, method, path, **options):
        if path != "/prometheus/api/v1/alerts":
            return await super().request(method, path, **options)
        if self.alerts is None:
            raise ServiceUnavailable("connection refused")
        return json.dumps({"data": {"alerts": self.alerts}})


async def test_an_alert_is_a_problem_that_does_not_end_while_prometheus_is_down(stack):
    async with (
        serving() as listener,
        real_member(hollow_nodes=0, controllers=OTHERS) as cluster,
        WithPrometheus(cluster.config) as client,
    ):
        client.alerts = [
            {"labels": {"alertname": "LogLinesLost", "instance": "a"}, "state": "firing"},
            {"labels": {"alertname": "LogLinesLost", "instance": "b"}, "state": "pending"},
            {"labels": {"alertname": "KubeJobFailed", "problem": "true"}, "state": "firing"},
        ]
        await add_receivers(client, webhook=f"{listener.url}/hook", alertmanager=listener.url)
        context = Context(client, SharedInformers(client), ManagerSettings())
        controller = ProblemController(context)
        async with background(context.informers.run()), background(controller.run()):
            await asyncio.sleep(20)
            client.alerts = None
            await asyncio.sleep(400)
            assert listener.told() == [
                ("firing", "LogLinesLost", "instance=a"),
                ("firing", "NotChecked", "Check alerts"),
            ]
            assert len(listener.bodies("/api/v2/alerts")) > 5, "an Alertmanager needs repetitions"
            client.alerts = []
            await asyncio.sleep(70)
        assert [status for status, _, _ in listener.told()[2:]] == ["resolved"] * 2
