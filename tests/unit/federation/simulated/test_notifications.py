"""Each incident is reported once, and a receiver's failures harm nothing."""

import asyncio
import base64
import json
import logging

import pytest

from cluster.api.resources import CONFIG_MAPS, NODES, SECRETS
from cluster.api.storage import annotations, replicas
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.cli_support.notification_test import request_test
from cluster.client.rest import ApiClient
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.controller_manager.object_series import ObjectSeries
from cluster.controller_manager.problems.controller import ProblemController
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.kinds import CLAIMS
from cluster.machinery.status_errors import NotFound, ServiceUnavailable
from cluster.maintenance import permission
from cluster.maintenance.records import PROGRESS, Progress, encode
from cluster.notifications.receivers import NAME
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.errors import FederateError
from federation.problems.reporter import DATA_PROTECTED
from tests.fakes.fake_member import FakeMember
from tests.fakes.notification_receiver import serving
from tests.federations.simulated.data_history import running_application
from tests.federations.simulated.data_sites import NAME as SCHEDULE, NAMESPACE
from tests.federations.simulated.stack import background, real_member
from tests.ports import free_port


async def configure(api, urls, namespace=SYSTEM_NAMESPACE):
    metadata = {"name": NAME, "namespace": namespace}
    await api.create(SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": urls})


async def test_a_lost_member_and_the_failover_with_its_loss_are_reported_once(tmp_path):
    async with serving() as listener, running_application(tmp_path) as history:
        await configure(history.stack.api, {"webhook": f"{listener.url}/hook"})
        await asyncio.sleep(30)
        assert (listener.told(), DATA_PROTECTED.value(NAMESPACE, SCHEDULE, "east")) == ([], 1)

        await history.fail_over()
        await asyncio.sleep(40)
        await history.calm_down()
        await asyncio.sleep(50)

        failover = ("firing", "Failover", f"{NAMESPACE}/{SCHEDULE}")
        assert listener.told() == [failover, ("firing", "MemberLost", "east"), ("resolved", "MemberLost", "east")]
        assert "may be missing" in listener.bodies()[0]["message"]


async def test_a_lost_host_is_reported_once_by_two_leaders_to_a_receiver_that_was_down(stack, caplog):
    caplog.set_level(logging.DEBUG, "cluster.notifications")
    port = free_port()
    async with serving() as hook, serving() as heart:
        await stack.start_manager(f"--other-host=hq-2=https://127.0.0.1:{port}")
        await asyncio.sleep(30)
        with pytest.raises(NotFound):
            await stack.api.get(CONFIG_MAPS, NAME, namespace=SYSTEM_NAMESPACE)
        hook.status = 500
        await configure(stack.api, {"webhook": f"{hook.url}/hook?token=hidden", "heartbeat": heart.url})
        await asyncio.sleep(90)
        beats = heart.attempts
        await asyncio.sleep(300)
        assert (heart.attempts, beats > 0, 1 < hook.attempts < 8) == (beats, True, True)

        hook.status = 200
        await asyncio.sleep(310)
        await stack.stop_manager()
        await stack.start_manager()
        await asyncio.sleep(30)
        assert (hook.told(), heart.attempts > beats) == ([("firing", "HostDown", "hq-2")], True)

        async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", port):
            await asyncio.sleep(60)
            await stack.stop_manager()
        assert hook.told()[1:] == [("resolved", "HostDown", "hq-2")]
        assert len({body["id"] for body in hook.bodies()}) == 1
    assert ("HTTP status 500" in caplog.text, "hidden" in caplog.text) == (True, False)


async def test_a_test_message_has_a_result_for_each_receiver_even_if_the_record_is_damaged(stack):
    with pytest.raises(FederateError, match="there is no receiver"):
        await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)
    head = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": SYSTEM_NAMESPACE}}
    await stack.api.create(CONFIG_MAPS, {**head, "data": {"incidents": "{", "test": "1"}})
    async with serving() as listener:
        closed = f"http://user:hidden@127.0.0.1:{free_port()}"
        await configure(stack.api, {"webhook": f"{listener.url}/hook", "alertmanager": closed, "mail": "x"})
        with pytest.raises(FederateError, match="did not respond"):
            await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)
        await stack.start_manager()

        errors = await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)

        await asyncio.sleep(30)
        assert (errors["webhook"], errors["alertmanager"]) == ("", "cannot connect to it")
        assert "the key must be" in errors["mail"]
        assert listener.told() == [("firing", "Test", "")]


async def test_commands_that_ask_for_a_test_message_together_each_get_a_result(stack):
    async def request_after(seconds):
        await asyncio.sleep(seconds)
        return await request_test(stack.api, SYSTEM_NAMESPACE, FederateError)

    async with serving() as listener:
        await configure(stack.api, {"webhook": f"{listener.url}/hook"})
        await stack.start_manager()

        assert await asyncio.gather(*(request_after(number * 0.7) for number in range(20))) == [{"webhook": ""}] * 20


class WithPrometheus(ApiClient):
    response = b""

    async def request(self, method, path, **options):
        if path != "/prometheus/api/v1/alerts":
            return await super().request(method, path, **options)
        if not self.response:
            raise ServiceUnavailable("connection refused")
        return self.response


async def test_a_clusters_alert_does_not_end_while_prometheus_is_down(stack):
    alert = '{"labels":{"alertname":"KubeNodeNotReady","node":"%s","severity":"warning"},"state":"%s"}'
    async with serving() as listener, WithPrometheus(stack.config) as client:
        client.response = f'{{"data":{{"alerts":[{alert % ("a", "firing")},{alert % ("b", "pending")}]}}}}'.encode()
        await configure(client, {"webhook": f"{listener.url}/hook", "alertmanager": listener.url}, "kube-system")
        context = Context(client, SharedInformers(client), ManagerSettings())
        notifier = ProblemController(context)
        async with background(context.informers.run()), background(notifier.run()):
            await asyncio.sleep(20)
            client.response = b""
            await asyncio.sleep(400)
            assert listener.told() == [("firing", "KubeNodeNotReady", "node=a"), ("firing", "AlertsUnavailable", "")]
            assert len(listener.bodies("/api/v2/alerts")) > 5, "an Alertmanager needs repetitions"
            client.response = b'{"data":{"alerts":[]}}'
            await asyncio.sleep(60)
        assert [status for status, _, _ in listener.told()[2:]] == ["resolved"] * 2


async def test_a_worker_that_has_stopped_the_window_causes_no_other_message(stack):
    alerts = [{"alertname": "KubeNodeNotReady", "node": node} for node in "ab"]
    alerts += [{"alertname": "TargetDown", "job": job} for job in ("kubelet", "etcd")]
    metadata = {"name": permission.NAME, "annotations": {permission.STOPPED: "a is not back"}}
    window = {"metadata": metadata, "data": {PROGRESS: encode(Progress(failed_host="a"))}}
    async with serving() as listener, FakeMember("site") as site, WithPrometheus(site.config) as client:
        client.response = json.dumps({"data": {"alerts": [{"labels": each, "state": "firing"} for each in alerts]}})
        site.put(NODES, {"metadata": {"name": "a"}})
        site.put(CONFIG_MAPS, {**window, "metadata": {**metadata, "namespace": "kube-system"}})
        receivers = {"webhook": base64.b64encode(f"{listener.url}/hook".encode()).decode()}
        site.put(SECRETS, {"metadata": {"name": NAME, "namespace": "kube-system"}, "data": receivers})
        context = Context(client, SharedInformers(client), ManagerSettings())
        notifier = ProblemController(context)
        async with background(context.informers.run()), background(notifier.run()):
            await asyncio.sleep(30)
    told = {(kind, subject) for _, kind, subject in listener.told()}
    assert told == {("MaintenanceStopped", ""), ("KubeNodeNotReady", "node=b"), ("TargetDown", "job=etcd")}


async def test_replicated_claims_report_lost_writes_and_long_waits_without_monitoring(stack):
    def put_claim(name, reason, notes):
        metadata = {"name": name, "namespace": "default", "annotations": notes}
        size, modes = {"storage": "1Gi"}, {"accessModes": ["ReadWriteOnce"]}
        site.put(CLAIMS, {"metadata": metadata, "spec": {"volumeName": name, "resources": {"requests": size}, **modes}})
        claim, condition = site.get(CLAIMS, name, "default"), {"type": replicas.CONDITION, "status": "False"}
        site.put_status(CLAIMS, {**claim, "status": {"conditions": [{**condition, "reason": reason}]}})
        marks = {
            "labels": {replicas.REPLICATED: "true"},
            "annotations": {annotations.PROVISIONED_BY: LOCAL_PROVISIONER},
        }
        holder = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
        spec = {"claimRef": holder, "capacity": size, "hostPath": {"path": "/srv"}, **modes}
        site.put(VOLUMES, {"metadata": {"name": name, **marks}, "spec": spec})

    async with serving() as listener, FakeMember("site") as site, WithPrometheus(site.config) as client:
        put_claim("waiting", "WaitingForNode", {})
        put_claim("promoted", "ReplicaUnavailable", {replicas.MISSING_WRITES: "Writes may be missing."})
        receivers = {"webhook": base64.b64encode(f"{listener.url}/hook".encode()).decode()}
        site.put(SECRETS, {"metadata": {"name": NAME, "namespace": "kube-system"}, "data": receivers})
        context, series = Context(client, SharedInformers(client), ManagerSettings()), ObjectSeries()
        notifier = ProblemController(context)
        series.follow(context.informers)
        async with background(context.informers.run()), background(notifier.run()):
            await asyncio.sleep(240)
            assert listener.told() == [("firing", "ClaimMayLackWrites", "default/promoted")]
            claim = 'namespace="default",persistentvolumeclaim="promoted"'
            assert f'hanse_replicated_claim_survives{{{claim},reason="ReplicaUnavailable"}} 0' in series.text()
            assert f"hanse_replicated_claim_missing_writes{{{claim}}} 1" in series.text()
            await asyncio.sleep(100)
            assert ("firing", "ClaimWaitsForNode", "default/waiting") in listener.told()
            site.remove(CLAIMS, "waiting", "default")
            await asyncio.sleep(60)
    assert listener.told()[-1] == ("resolved", "ClaimWaitsForNode", "default/waiting")


async def test_a_cluster_without_monitoring_says_so_with_the_rights_of_its_controller(stack):
    async with serving() as listener, real_member(hollow_nodes=0) as cluster:
        await configure(cluster, {"webhook": f"{listener.url}/hook"}, "kube-system")

        assert await request_test(cluster, "kube-system", FederateError) == {"webhook": ""}

        await asyncio.sleep(320)
        assert listener.told() == [("firing", "Test", ""), ("firing", "AlertsUnavailable", "")]
        assert "forbidden" not in listener.bodies()[1]["message"].lower()
