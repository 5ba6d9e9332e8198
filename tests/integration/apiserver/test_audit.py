"""Tests audit.k8s.io/v1 logging, including rejected requests and slow or failing backends."""

import asyncio
import base64
from pathlib import Path
from typing import Any

from cluster.store.encoding import Entry
from tests.integration.apiserver.audit_log import HEAD, events, flags
from tests.integration.apiserver.kubeconfig_webhook import webhook
from tests.integration.conftest import Api, serving
from tests.waiting import until

EVERYTHING = f"{HEAD}rules:\n- level: RequestResponse\n"


def config_map(name: str) -> dict[str, Any]:
    return {"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": name}, "data": {"a": "b"}}


async def test_event_records_user_request_and_result(etcd_url: str, tmp_path: Path) -> None:
    async with serving(etcd_url, tmp_path, *flags(tmp_path, EVERYTHING)) as api:
        core = await api.namespace("audited")
        url = f"{core}/configmaps"
        async with api.session.post(
            api.url + url,
            json=config_map("one"),
            headers={"Audit-ID": "chosen", "User-Agent": "test/1", "X-Forwarded-For": "192.0.2.7"},
        ) as response:
            assert (response.status, response.headers["Audit-Id"]) == (201, "chosen")
            created = await response.json()
        received, complete = events(tmp_path, auditID="chosen")
        assert (received["stage"], complete["stage"]) == ("RequestReceived", "ResponseComplete")
        assert "responseStatus" not in received
        assert received["stageTimestamp"] == received["requestReceivedTimestamp"]
        expected = {
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "RequestResponse", "verb": "create",
            "requestURI": url, "sourceIPs": ["192.0.2.7", "127.0.0.1"], "userAgent": "test/1",
            "user": {"username": "admin", "uid": "1", "groups": ["system:masters", "system:authenticated"]},
            "objectRef": {"resource": "configmaps", "namespace": "audited", "name": "one", "apiVersion": "v1"},
            "responseStatus": {"metadata": {}, "code": 201},
            "annotations": {"authorization.k8s.io/decision": "allow", "authorization.k8s.io/reason": ""},
            "requestObject": config_map("one"), "responseObject": created,
        }  # fmt: skip
        assert {key: complete[key] for key in expected} == expected


async def test_level_controls_what_is_logged_for_a_secret(etcd_url: str, tmp_path: Path) -> None:
    policy = (
        f"{HEAD}omitStages: [RequestReceived]\nrules:\n"
        "- {level: Metadata, resources: [{group: '', resources: [secrets]}]}\n"
        "- {level: Request, resources: [{group: '', resources: [configmaps]}], omitManagedFields: true}\n"
        "- {level: None}\n"
    )
    async with serving(etcd_url, tmp_path, *flags(tmp_path, policy)) as api:
        core = await api.namespace("levels")
        secret = {"kind": "Secret", "apiVersion": "v1", "metadata": {"name": "s"}, "stringData": {"p": "do-not-tell"}}
        assert (await api.call("POST", f"{core}/secrets", secret))[0] == 201
        assert (await api.call("GET", f"{core}/secrets/s"))[0] == 200
        assert (await api.call("POST", f"{core}/configmaps", config_map("c")))[0] == 201
        patch = {"data": {"x": "y"}}
        await api.call("PATCH", f"{core}/configmaps/c", patch, "application/merge-patch+json")
        obj = (await api.call("GET", f"{core}/configmaps/c"))[1]
        await api.call("PUT", f"{core}/configmaps/c", obj)
        text = (tmp_path / "audit.log").read_text()
        assert "do-not-tell" not in text
        assert base64.b64encode(b"do-not-tell").decode() not in text
        of_secret, *_ = events(tmp_path, level="Metadata")
        assert of_secret["objectRef"]["name"] == "s"
        created, patched, _read, replaced = events(tmp_path, level="Request")
        assert "responseObject" not in created
        assert patched["requestObject"] == patch
        assert "managedFields" in obj["metadata"]
        assert "managedFields" not in replaced["requestObject"]["metadata"]
        assert replaced["objectRef"]["resourceVersion"] == obj["metadata"]["resourceVersion"]
        assert {event["stage"] for event in events(tmp_path)} == {"ResponseComplete"}


async def test_rejected_requests_are_audited(etcd_url: str, tmp_path: Path) -> None:
    async with serving(etcd_url, tmp_path, *flags(tmp_path, f"{HEAD}rules:\n- level: Metadata\n")) as api:
        assert (await api.call("GET", "/api/v1/secrets", Authorization="Bearer wrong"))[0] == 401
        (denied,) = events(tmp_path, requestURI="/api/v1/secrets")
        assert denied["stage"] == "ResponseStarted"
        assert denied["user"] == {}
        assert denied["responseStatus"] == {
            "metadata": {},
            "message": "Authentication failed, attempted: bearer",
            "code": 401,
        }
        acting = {"Impersonate-User": "eve", "Impersonate-Group": "guests"}
        assert (await api.call("GET", "/api/v1/nodes", **acting))[0] == 403
        _, forbidden = events(tmp_path, requestURI="/api/v1/nodes")
        assert forbidden["user"]["username"] == "admin"
        assert forbidden["impersonatedUser"] == {"username": "eve", "groups": ["guests", "system:authenticated"]}
        assert forbidden["authenticationMetadata"] == {"impersonationConstraint": "impersonate:user-info"}
        assert forbidden["annotations"]["authorization.k8s.io/decision"] == "forbid"
        assert (forbidden["responseStatus"]["code"], forbidden["responseStatus"]["reason"]) == (403, "Forbidden")
        assert (await api.call("GET", "/nowhere"))[0] == 404
        assert events(tmp_path, requestURI="/nowhere")[-1]["responseStatus"]["code"] == 404


async def test_watch_is_audited_at_start_and_end(etcd_url: str, tmp_path: Path) -> None:
    async with serving(etcd_url, tmp_path, *flags(tmp_path, EVERYTHING)) as api:
        core = await api.namespace("watched")
        path = f"{core}/configmaps?watch=true&timeoutSeconds=60"
        async with api.session.get(api.url + path) as response:
            assert response.headers["Audit-Id"]
            stages = [event["stage"] for event in events(tmp_path, verb="watch", auditID=response.headers["Audit-Id"])]
            assert stages == ["RequestReceived", "ResponseStarted"]
            identity = response.headers["Audit-Id"]
            response.close()
        for _ in range(2500):
            stages = [event["stage"] for event in events(tmp_path, auditID=identity)]
            if len(stages) == 3:
                break
            await asyncio.sleep(0.02)
        assert stages == ["RequestReceived", "ResponseStarted", "ResponseComplete"]


async def test_internal_error_is_audited_as_panic(etcd_url: str, tmp_path: Path) -> None:
    async with serving(etcd_url, tmp_path, *flags(tmp_path, EVERYTHING)) as api:
        core = await api.namespace("panicking")
        cache = api.server.cache.register("configmaps")
        broken = Entry(
            b'{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"broken","namespace":"panicking"}}', 1
        )
        whole, broken.item = broken.item, None  # type: ignore[assignment]  # deliberately corrupt the entry
        cache.put("panicking/broken", broken)
        try:
            assert (await api.call("GET", f"{core}/configmaps/broken"))[0] == 500
        finally:
            broken.item = whole
            cache.remove("panicking/broken", 2)
        *_, event = events(tmp_path, requestURI=f"{core}/configmaps/broken")
        assert (event["stage"], event["responseStatus"]["message"]) == ("Panic", "APIServer panic'd: TypeError")


async def test_webhook_receives_batches_and_does_not_block_requests(etcd_url: str, tmp_path: Path) -> None:
    async with webhook(tmp_path, lambda batch: {}) as hook:
        hook.open.clear()
        config = hook.kubeconfig(tmp_path / "hook.conf")
        more = [
            f"--audit-webhook-config-file={config}",
            "--audit-webhook-batch-max-wait=50ms",
            "--audit-webhook-initial-backoff=10ms",
        ]
        async with serving(etcd_url, tmp_path, *flags(tmp_path, EVERYTHING, *more)) as api:
            for _ in range(3):
                assert (await api.call("GET", "/version"))[0] == 200
            await until(lambda: len(hook.asked) == 1)
            assert (await api.call("GET", "/version"))[0] == 200  # the webhook has not responded yet
            responses = iter([503, 429, {}])
            hook.answer = lambda batch: next(responses, {})
            hook.open.set()
            await until(lambda: len(hook.asked) >= 3)
            assert hook.asked[0] == hook.asked[1] == hook.asked[2]  # retried until accepted
            first = hook.asked[0]
            assert (first["kind"], first["apiVersion"]) == ("EventList", "audit.k8s.io/v1")
            assert {item["stage"] for item in first["items"]} <= {"RequestReceived", "ResponseComplete"}
        reported = {(item["auditID"], item["stage"]) for batch in hook.asked for item in batch["items"]}
        assert len([stage for _, stage in reported if stage == "ResponseComplete"]) >= 4  # shutdown flushes the queue


async def test_strict_backend_failure_rejects_the_request(etcd_url: str, tmp_path: Path) -> None:
    (tmp_path / "audit.log").symlink_to("/dev/full")
    policy = f"{HEAD}rules:\n- {{level: Metadata, resources: [{{group: '', resources: [secrets]}}]}}\n"
    strict = flags(tmp_path, policy, "--audit-log-mode=blocking-strict")
    async with serving(etcd_url, tmp_path, *strict) as api:
        status, response = await api.call("GET", "/api/v1/secrets")
        assert (status, response["message"]) == (500, "Internal error occurred: failed to store audit event")
        assert (await api.call("GET", "/api/v1/configmaps"))[0] == 200
        assert "apiserver_audit_error_total 2" in (await api.call("GET", "/metrics"))[1]
    lax = flags(tmp_path, policy)
    async with serving(etcd_url, tmp_path, *lax) as api:
        assert (await api.call("GET", "/api/v1/secrets"))[0] == 200


async def test_auditing_is_disabled_without_a_policy(api: Api) -> None:
    async with api.session.get(f"{api.url}/version") as response:
        assert "Audit-Id" not in response.headers
    assert api.server.audit is None
