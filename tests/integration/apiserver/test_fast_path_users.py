"""Tests the fast path for nodes, restricted roles and external tokens, and with audit logging."""

import json
import re

import pytest

from cluster.apiserver.authentication.oidc import authenticator
from cluster.apiserver.request_handler import RequestHandler
from cluster.store.cacher import Cacher
from tests.integration.apiserver.audit_log import HEAD, events, flags
from tests.integration.apiserver.config_maps import fill
from tests.integration.apiserver.kubeconfig_webhook import webhook
from tests.integration.apiserver.openid_issuer import config, issuer
from tests.integration.apiserver.raw_connection import BYPASS_FAST_PATH, request, wire
from tests.integration.conftest import TOKEN, serving
from tests.waiting import until

RBAC = "/apis/rbac.authorization.k8s.io/v1"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


@pytest.fixture
def handled(monkeypatch):
    """Record the path of each request that reaches the handler."""
    paths, handle = [], RequestHandler.handle

    async def recording(self, incoming):
        paths.append(incoming.path)
        return await handle(self, incoming)

    monkeypatch.setattr(RequestHandler, "handle", recording)
    return paths


def users(directory):
    path = directory / "users.csv"
    path.write_text(f'{TOKEN},admin,1,"system:masters"\nnode,system:node:fast,2,"system:nodes"\njane,jane,3\n')
    return f"--token-auth-file={path}"


async def grant(api, namespace, name, subject, **restriction):
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["*"], **restriction}
    base, metadata = f"{RBAC}/namespaces/{namespace}", {"name": name}
    assert (await api.call("POST", f"{base}/roles", {"metadata": metadata, "rules": [rule]}))[0] == 201
    binding = {"metadata": metadata, "roleRef": {"kind": "Role", "name": name}, "subjects": [subject]}
    assert (await api.call("POST", f"{base}/rolebindings", binding))[0] == 201


async def send(client, method, path, token, body=None, *headers):
    data = b"" if body is None else json.dumps(body).encode()
    client.writer.write(request(path, *headers, method=method, token=token, body=data))
    return await client.answer()


async def test_a_node_uses_the_fast_path_only_for_its_own_objects(etcd_url, tmp_path, handled):
    async with serving(etcd_url, tmp_path, users(tmp_path)) as api, wire(api.server) as client:
        maps = await fill(api, "fast-node", 2)
        pods = maps.replace("configmaps", "pods")
        spec = {"nodeName": "fast", "containers": [{"name": "c", "image": "i"}], "automountServiceAccountToken": False}
        spec["volumes"] = [{"name": "v", "configMap": {"name": "c0"}}]
        assert (await api.call("POST", pods, {"metadata": {"name": "p"}, "spec": spec}))[0] == 201
        await api.server.cache.catch_up()
        for method, path, body, status in [
            ("GET", f"{maps}/c0", None, 200),
            ("GET", f"{maps}/c1", None, 403),
            ("GET", f"{maps}?fieldSelector=metadata.name%3Dc0", None, 200),
            ("GET", f"{maps}?fieldSelector=metadata.name%3Dc1", None, 403),
            ("GET", maps, None, 403),
            ("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dfast", None, 200),
            ("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dother", None, 403),
            ("PUT", f"{LEASES}/fast?timeout=10s", {"metadata": {"name": "fast"}}, 201),
            ("PUT", f"{LEASES}/other?timeout=10s", {"metadata": {"name": "other"}}, 403),
            ("PUT", f"{LEASES}/fast?timeout=soon", {"metadata": {"name": "fast"}}, 400),
        ]:
            handled.clear()
            assert (await send(client, method, path, "node", body)).status == status, path
            assert bool(handled) == (status >= 400), path
        assert (await api.call("DELETE", f"{pods}/p?gracePeriodSeconds=0"))[0] == 200
        await api.server.cache.catch_up()
        assert (await send(client, "GET", f"{maps}/c0", "node")).status == 403


async def test_external_tokens_use_the_fast_path_until_they_expire(etcd_url, tmp_path, handled, monkeypatch):
    def review(asked):
        return {**asked, "status": {"authenticated": asked["spec"]["token"] == "good", "user": {"username": "carol"}}}

    async with issuer(tmp_path) as provider, webhook(tmp_path, review) as hook:
        by_webhook = f"--authentication-token-webhook-config-file={hook.kubeconfig(tmp_path / 'hook.conf')}"
        async with (
            serving(etcd_url, tmp_path, config(tmp_path, provider), by_webhook) as api,
            wire(api.server) as client,
        ):
            path = await fill(api, "fast-external", 1)
            await grant(api, "fast-external", "all", {"kind": "Group", "name": "system:authenticated"})
            sources, signed = api.server.security.token_sources, provider.token()
            for token in (signed, "good"):
                handled.clear()
                assert [(await client.ask(path, token=token)).status for _ in range(3)] == [200] * 3
                assert len(handled) == 1
            hook.answer = lambda asked: {**asked, "status": {"authenticated": False}}
            for source, token in ((sources.issuers, signed), (sources.webhook, "good")):
                later = source._clock() + 1e6 * authenticator.NOT_BEFORE_LEEWAY
                monkeypatch.setattr(source, "_clock", lambda later=later: later)
                assert (await client.ask(path, token=token)).status == 401


def comparable(event):
    text = json.dumps({**event, "auditID": "", "requestReceivedTimestamp": "", "stageTimestamp": ""})
    return re.sub(r'"(uid|resourceVersion|\w+Timestamp|time)": "[^"]*"', r'"\1": ""', text)


@pytest.mark.parametrize("level", ["Metadata", "RequestResponse"])
async def test_both_paths_log_the_same_audit_events(etcd_url, tmp_path, handled, level):
    unlogged = "{level: None, resources: [{group: '', resources: [configmaps], resourceNames: [c2]}]}"
    audit = flags(tmp_path, f"{HEAD}rules:\n- {unlogged}\n- level: {level}\n")
    namespace, jane = f"fast-{level.lower()}", {"kind": "User", "name": "jane"}
    async with serving(etcd_url, tmp_path, users(tmp_path), *audit) as api, wire(api.server) as client:
        path = await fill(api, namespace, 3)
        await grant(api, namespace, "a-one-name", jane, resourceNames=["c0"])
        await grant(api, namespace, "b-all", jane)
        new = {"metadata": {"name": "new"}}
        steps = [
            ("GET", f"{path}/c1", None), ("GET", f"{path}/c0?resourceVersion=0", None), ("GET", f"{path}/c2", None),
            ("GET", f"{path}?fieldSelector=metadata.name%3Dc0", None), ("POST", path, new), ("POST", path, new),
            ("PUT", f"{path}/new?timeout=5s", {**new, "data": {"a": "b"}}), ("DELETE", f"{path}/new", None),
        ]  # fmt: skip
        logged = []
        for bypass in ([], [BYPASS_FAST_PATH]):
            logged.append([])
            for method, target, body in steps:
                handled.clear()
                response = await send(client, method, target, "jane", body, "User-Agent: test/1", *bypass)
                needs_body = method == "GET" and level == "RequestResponse" and not target.endswith("c2")
                assert bool(handled) == (bool(bypass) or needs_body), target
                identity = re.search(rb"Audit-Id: (\S+)", response.head)
                audit_events = events(tmp_path, auditID=identity[1].decode()) if identity else []
                assert len(audit_events) == (0 if target.endswith("c2") else 2), target
                logged[-1].append([comparable(event) for event in audit_events])
        assert logged[0] == logged[1]
        assert "b-all" in logged[0][0][1]
        assert "a-one-name" in logged[0][1][1]


async def test_a_read_is_audited_if_its_client_disconnects(etcd_url, tmp_path, monkeypatch):
    waiting = []
    async with serving(etcd_url, tmp_path, *flags(tmp_path, f"{HEAD}rules:\n- level: Metadata\n")) as api:
        path = await fill(api, "fast-gone", 1) + "/c0"
        async with wire(api.server) as client:
            with monkeypatch.context() as patch:
                patch.setattr(Cacher, "when_current", lambda _, callback: waiting.append(callback))
                client.writer.write(request(path))
                await until(lambda: waiting, "the read to wait for the store")
        await until(lambda: events(tmp_path, requestURI=path, stage="ResponseComplete"), "the audit event")
        assert events(tmp_path, requestURI=path)[-1]["responseStatus"]["message"] == "Connection closed early"
