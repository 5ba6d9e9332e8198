"""Tests admission policies on a real apiserver and etcd, with an HTTP client and with kubectl."""

import asyncio
import json
import pathlib
import subprocess
import threading
import uuid
from typing import TYPE_CHECKING, Any

import pytest

from cluster.apiserver.background import policy_type_checking
from tests.integration.conftest import TOKEN
from tests.kubectl import KUBECTL, needs_kubectl
from tests.waiting import TIMEOUT, until, until_equal

if TYPE_CHECKING:
    from tests.integration.conftest import Api

GROUP = "/apis/admissionregistration.k8s.io/v1"


def rule(group: str, plural: str, *operations: str) -> dict[str, Any]:
    return {
        "apiGroups": [group],
        "apiVersions": ["v1"],
        "operations": list(operations or ("CREATE", "UPDATE")),
        "resources": [plural],
    }


def policy(kind: str, name: str, namespace: str, rules: list[dict[str, Any]], **spec: Any) -> dict[str, Any]:
    selector = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": {"matchConstraints": {"resourceRules": rules, "namespaceSelector": selector}, **spec},
    }


def binding(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": {"policyName": name.partition("--")[0], **spec},
    }


async def install(api: "Api", *objects: dict[str, Any]) -> None:
    for obj in objects:
        plural = (
            obj["kind"].lower().replace("policy", "policies")
            if obj["kind"].endswith("Policy")
            else (obj["kind"].lower() + "s")
        )
        status, body = await api.call("POST", f"{GROUP}/{plural}", obj)
        assert status == 201, body


def config_map(name: str, **data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


@pytest.fixture
async def world(api: "Api", request: pytest.FixtureRequest) -> Any:
    """Create a namespace for the test, and delete all policies afterwards."""
    name = f"p-{uuid.uuid4().hex[:8]}"
    path = await api.namespace(name)
    yield name, path
    for kind in ("validatingadmissionpolicies", "validatingadmissionpolicybindings", "mutatingadmissionpolicies",
                 "mutatingadmissionpolicybindings"):  # fmt: skip
        await api.call("DELETE", f"{GROUP}/{kind}")


async def test_validating_policy_denies_warns_and_audits(api: "Api", world: tuple[str, str]) -> None:
    namespace, path = world
    await install(
        api,
        policy(
            "ValidatingAdmissionPolicy",
            "limits",
            namespace,
            [rule("", "configmaps")],
            matchConditions=[{"name": "named", "expression": "!object.metadata.name.startsWith('kube-')"}],
            variables=[
                {"name": "size", "expression": "has(object.data) ? object.data.size() : 0"},
                {"name": "many", "expression": "variables.size > 2"},
            ],
            validations=[
                {"expression": "!variables.many", "messageExpression": "'has ' + string(variables.size) + ' keys'"},
                {"expression": "namespaceObject.metadata.name == object.metadata.namespace", "reason": "Forbidden"},
                {"expression": "!('secret' in object.?data.orValue({}))", "message": "none", "reason": "Forbidden"},
            ],
            auditAnnotations=[{"key": "size", "valueExpression": "'size ' + string(variables.size)"}],
        ),
        binding("ValidatingAdmissionPolicyBinding", "limits", validationActions=["Deny", "Audit"]),
        binding("ValidatingAdmissionPolicyBinding", "limits--warn", validationActions=["Warn"]),
    )
    assert (await api.call("POST", f"{path}/configmaps", config_map("good", a="1")))[0] == 201
    status, body = await api.call("POST", f"{path}/configmaps", config_map("big", a="1", b="2", c="3"))
    why = "ValidatingAdmissionPolicy 'limits' with binding 'limits' denied request: has 3 keys"
    assert (status, body["reason"], body["message"]) == (422, "Invalid", f'configmaps "big" is forbidden: {why}')
    assert body["details"]["causes"] == [{"message": why}]
    status, body = await api.call("POST", f"{path}/configmaps", config_map("s", secret="x"))
    assert (status, body["reason"]) == (403, "Forbidden")
    assert body["message"].endswith("denied request: none")
    assert (await api.call("POST", f"{path}/configmaps", config_map("kube-x", a="1", b="2", c="3")))[0] == 201
    async with api.session.post(
        api.url + f"{path}/configmaps", json=config_map("warned", a="1", b="2", c="3"), params={"dryRun": "All"}
    ) as response:
        assert response.status == 422
        assert "with binding 'limits--warn': has 3 keys" in response.headers["Warning"]


async def test_policy_params_come_from_a_custom_resource(api: "Api", world: tuple[str, str]) -> None:
    namespace, _ = world
    group = f"{namespace}.example"
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"max": {"type": "integer"}}}}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"limits.{group}"},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"plural": "limits", "kind": "Limit"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
        },
    }  # fmt: skip
    assert (await api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition))[0] == 201
    limits = f"/apis/{group}/v1/namespaces/{namespace}/limits"
    async with asyncio.timeout(TIMEOUT):
        while (await api.call("GET", limits))[0] != 200:  # noqa: ASYNC110 - the server has no event to wait on
            await asyncio.sleep(0.02)
    await install(
        api,
        policy(
            "ValidatingAdmissionPolicy",
            "by-limit",
            namespace,
            [rule("apps", "deployments")],
            paramKind={"apiVersion": f"{group}/v1", "kind": "Limit"},
            validations=[{"expression": "object.spec.replicas <= params.spec.max"}],
        ),
        binding(
            "ValidatingAdmissionPolicyBinding",
            "by-limit",
            validationActions=["Deny"],
            paramRef={"selector": {"matchLabels": {"on": "yes"}}, "parameterNotFoundAction": "Deny"},
        ),
    )
    deployments = f"/apis/apps/v1/namespaces/{namespace}/deployments"
    status, body = await api.call("POST", deployments, deployment("web", 2))
    assert status == 422
    assert body["message"].endswith(
        "ValidatingAdmissionPolicy 'by-limit' with binding 'by-limit' denied request: failed to configure binding: "
        "no params found for policy binding with `Deny` parameterNotFoundAction"
    )
    limit = {
        "apiVersion": f"{group}/v1",
        "kind": "Limit",
        "metadata": {"name": "l", "labels": {"on": "yes"}},
        "spec": {"max": 3},
    }
    assert (await api.call("POST", limits, limit))[0] == 201
    await api.server.cache.catch_up()
    status, body = await api.call("POST", deployments, deployment("web", 4))
    assert body["message"].endswith("denied request: failed expression: object.spec.replicas <= params.spec.max")
    assert (await api.call("POST", deployments, deployment("web", 3)))[0] == 201


def deployment(name: str, replicas: int) -> dict[str, Any]:
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}, "template": template},
    }


async def test_mutating_policy_changes_the_stored_object(api: "Api", world: tuple[str, str]) -> None:
    namespace, _ = world
    apply = (
        "Object{metadata: Object.metadata{labels: {'made-by': 'policy'}}, spec: Object.spec{template: "
        "Object.spec.template{spec: Object.spec.template.spec{containers: object.spec.template.spec.containers.map(c, "
        "Object.spec.template.spec.containers{name: c.name, env: "
        "[Object.spec.template.spec.containers.env{name: 'X', value: 'y'}]})}}}}"
    )
    patch = (
        "has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}, "
        "JSONPatch{op: 'add', path: '/metadata/annotations/' + jsonpatch.escapeKey('a.example/b'), "
        "value: string(object.spec.replicas)}]"
    )
    mutations = [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": patch}},
    ]
    await install(
        api,
        policy(
            "MutatingAdmissionPolicy",
            "fill",
            namespace,
            [rule("apps", "deployments", "CREATE")],
            mutations=mutations,
            reinvocationPolicy="IfNeeded",
        ),
        binding("MutatingAdmissionPolicyBinding", "fill"),
        policy(
            "ValidatingAdmissionPolicy",
            "sees",
            namespace,
            [rule("apps", "deployments")],
            validations=[{"expression": "object.metadata.labels['made-by'] == 'policy'"}],
        ),
        binding("ValidatingAdmissionPolicyBinding", "sees", validationActions=["Deny"]),
    )
    status, body = await api.call("POST", f"/apis/apps/v1/namespaces/{namespace}/deployments", deployment("web", 2))
    assert status == 201, body
    assert body["metadata"]["labels"] == {"made-by": "policy"}
    assert body["metadata"]["annotations"] == {"a.example/b": "2"}
    (container,) = body["spec"]["template"]["spec"]["containers"]
    assert (container["env"], container["image"]) == ([{"name": "X", "value": "y"}], "i:1")


async def test_failed_mutation_follows_the_failure_policy(api: "Api", world: tuple[str, str]) -> None:
    namespace, path = world
    broken = [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/data/none'}]"}}]
    for name, failure in (("broken", "Ignore"), ("strict", "Fail")):
        await install(
            api,
            policy(
                "MutatingAdmissionPolicy",
                name,
                namespace,
                [rule("", "configmaps")],
                mutations=broken,
                reinvocationPolicy="Never",
                failurePolicy=failure,
            ),
            binding("MutatingAdmissionPolicyBinding", name),
        )
        status, body = await api.call("POST", f"{path}/configmaps", config_map(name, a="1"))
        if failure == "Ignore":
            assert status == 201, body
    assert (status, body["reason"]) == (403, "Invalid")
    assert body["message"].startswith("policy 'strict' with binding 'strict' denied request: JSONPath: ")


async def test_policy_status_reports_type_errors(api: "Api", world: tuple[str, str]) -> None:
    namespace, _ = world
    await install(
        api,
        policy(
            "ValidatingAdmissionPolicy",
            "typed",
            namespace,
            [rule("apps", "deployments", "CREATE")],
            validations=[
                {"expression": "object.spec.replicas > 1"},
                {"expression": "object.spec.replicas > '1'", "messageExpression": "string(object.spec.nothing)"},
                {"expression": "object.spec.template.spec.containers.all(c, c.image.contains('/'))"},
            ],
        ),
    )
    body: Any = {}
    async with asyncio.timeout(TIMEOUT):
        while not (body.get("status") or {}).get("observedGeneration"):
            _, body = await api.call("GET", f"{GROUP}/validatingadmissionpolicies/typed")
            await asyncio.sleep(0.02)
    assert body["status"]["observedGeneration"] == body["metadata"]["generation"] == 1
    first, second = body["status"]["typeChecking"]["expressionWarnings"]
    assert first["fieldRef"] == "spec.validations[1].expression"
    assert first["warning"].startswith(
        "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'"
    )
    assert second["fieldRef"] == "spec.validations[1].messageExpression"
    assert "undefined field 'nothing'" in second["warning"]


async def test_policy_can_be_replaced_during_its_type_check(api: "Api", world: tuple[str, str], monkeypatch) -> None:
    started, replaced, check = threading.Event(), threading.Event(), policy_type_checking.warnings
    path = f"{GROUP}/validatingadmissionpolicies"

    def slow_check(*arguments):
        started.set()
        assert replaced.wait(TIMEOUT)
        return check(*arguments)

    async def create(expression: str) -> None:
        rules, validations = [rule("apps", "deployments", "CREATE")], [{"expression": expression}]
        await install(api, policy("ValidatingAdmissionPolicy", "replaced", world[0], rules, validations=validations))

    async def status():
        return (await api.call("GET", f"{path}/replaced"))[1].get("status")

    monkeypatch.setattr(policy_type_checking, "warnings", slow_check)
    await create("object.spec.nothing > 1")
    await until(started.is_set)
    await api.call("DELETE", f"{path}/replaced")
    await create("object.spec.replicas > 1")
    replaced.set()

    await until_equal(status, {"observedGeneration": 1, "typeChecking": {}})


@needs_kubectl
async def test_kubectl_shows_policy_denials_and_warnings(
    api: "Api", world: tuple[str, str], tmp_path: pathlib.Path
) -> None:
    namespace, _ = world
    await install(
        api,
        policy(
            "ValidatingAdmissionPolicy",
            "by-user",
            namespace,
            [rule("", "configmaps")],
            validations=[
                {"expression": "authorizer.group('').resource('pods').namespace('x').check('get').allowed()"},
                {"expression": "request.userInfo.username != 'admin' || 'ok' in object.data", "message": "not ok"},
            ],
        ),
        binding("ValidatingAdmissionPolicyBinding", "by-user", validationActions=["Deny"]),
        policy(
            "ValidatingAdmissionPolicy",
            "soft",
            namespace,
            [rule("", "configmaps")],
            validations=[{"expression": "false", "message": "better not"}],
        ),
        binding("ValidatingAdmissionPolicyBinding", "soft", validationActions=["Warn"]),
    )

    def kubectl(*arguments: str) -> "subprocess.CompletedProcess[str]":
        assert KUBECTL is not None
        command = [KUBECTL, f"--server={api.url}", f"--token={TOKEN}", "--insecure-skip-tls-verify", "-n", namespace]
        return subprocess.run(
            [*command, *arguments],
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
            env={"HOME": str(tmp_path), "PATH": "/usr/bin:/bin"},
        )

    denied = await asyncio.to_thread(kubectl, "create", "configmap", "x", "--from-literal=a=b")
    assert denied.returncode == 1
    assert "ValidatingAdmissionPolicy 'by-user' with binding 'by-user' denied request: not ok" in denied.stderr
    created = await asyncio.to_thread(kubectl, "create", "configmap", "x", "--from-literal=ok=b")
    assert created.returncode == 0, created.stderr
    warned = "Validation failed for ValidatingAdmissionPolicy 'soft' with binding 'soft': better not"
    assert f"Warning: {warned}" in created.stderr


async def test_policies_are_exempt_from_policies_and_expensive_policy_does_not_block_requests(
    api: "Api", world: tuple[str, str]
) -> None:
    namespace, path = world
    everything = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]}
    hostile = "object.data.all(a, object.data.all(b, object.data.all(c, object.data.all(d, a + b + c + d != 'x'))))"
    no = policy("ValidatingAdmissionPolicy", "no", namespace, [everything], validations=[{"expression": "false"}])
    slow = policy("ValidatingAdmissionPolicy", "slow", namespace, [everything], validations=[{"expression": hostile}])
    del no["spec"]["matchConstraints"]["namespaceSelector"]
    await install(api, slow, binding("ValidatingAdmissionPolicyBinding", "slow", validationActions=["Deny"]))
    data = {f"key-{index}": "x" for index in range(200)}
    writing = asyncio.create_task(api.call("POST", f"{path}/configmaps", config_map("x", **data)))
    longest = 0.0
    while not writing.done():
        began = asyncio.get_running_loop().time()
        await api.call("GET", "/version")
        longest = max(longest, asyncio.get_running_loop().time() - began)
    status, body = writing.result()
    assert status == 422
    assert body["message"].endswith("resulted in error: operation cancelled: actual cost limit exceeded")
    await install(api, no, binding("ValidatingAdmissionPolicyBinding", "no", validationActions=["Deny"]))
    assert (await api.call("POST", f"{path}/configmaps", config_map("y")))[0] == 422
    for kind in ("validatingadmissionpolicybindings", "validatingadmissionpolicies"):
        assert (await api.call("DELETE", f"{GROUP}/{kind}/no"))[0] == 200
    assert longest < 5, json.dumps(longest)
