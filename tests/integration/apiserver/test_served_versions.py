"""What differs between the Kubernetes versions that the API server serves, and what survives a change of version."""

import asyncio
import contextlib
import json

import pytest
import yaml

from cluster.api import resources, versions
from cluster.apiserver.admission import configuration
from cluster.apiserver.admission.policies.static_manifests import StaticManifests
from cluster.apiserver.aggregation.peers import IdentityLease
from cluster.apiserver.configuration.file_reload import FileChanges
from cluster.apiserver.registry.unsafe_deletion import OPTION
from cluster.single_process.identity import ensure_front_proxy
from cluster.store import backend
from cluster.testing import control_plane
from tests.integration.apiserver.webhook_server import webhook_server
from tests.integration.conftest import serving
from tests.waiting import until

MERGE = "application/merge-patch+json"
ADMISSION = "admissionregistration.k8s.io/v1"
RULES = resources.DEVICE_TAINT_RULES.path()
TAINT = {"taint": {"key": "broken", "effect": "NoSchedule"}}
CONTAINER = {"name": "c", "image": "i"}
AUTOSCALER = {
    "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "x"},
    "minReplicas": 0,
    "maxReplicas": 2,
    "metrics": [{"type": "External", "external": {"metric": {"name": "m"}, "target": {"type": "Value", "value": "1"}}}],
}


@contextlib.asynccontextmanager
async def serving_version(version, directory, *flags):
    with versions.serving(version):
        async with serving(f"embedded://{directory}/store.db", directory, *flags) as api:
            yield api


def path_of(resource, name="", subresource=""):
    return resources.named(resource).path("test", name, subresource)


async def create(api, resource, spec, name="x", **fields):
    return await api.call("POST", path_of(resource), {"metadata": {"name": name}, "spec": spec, **fields})


async def observe_documents(api):
    _, metrics = await api.call("GET", "/apis/metrics.k8s.io")
    table = "application/json;as=Table;g=meta.k8s.io;v=v1"
    _, definitions = await api.call("GET", path_of("customresourcedefinitions.apiextensions.k8s.io"), Accept=table)
    paths = {
        "new kind": RULES,
        "new group": "/openapi/v3/apis/storagemigration.k8s.io/v1",
        "new role": path_of("clusterroles.rbac.authorization.k8s.io", "system:cluster-trust-bundle-discovery"),
        "metrics v1": "/apis/metrics.k8s.io/v1/nodes",
        "pool selector": "/apis/resource.k8s.io/v1/resourceslices?fieldSelector=spec.pool.name=a",
    }
    return {
        "minor": (await api.call("GET", "/version"))[1]["minor"],
        "preferred metrics": metrics["preferredVersion"]["version"],
        "second column": definitions["columnDefinitions"][1]["name"],
        **{name: (await api.call("GET", path))[0] for name, path in paths.items()},
    }


async def observe_pods(api):
    projected = {"sources": [{"clusterTrustBundle": {"name": "a", "path": "a"}}]}
    spec = {
        "containers": [CONTAINER | {"resources": {"limits": {"memory": "1Mi"}}}],
        "resources": {"requests": {"memory": "2Mi"}},
        "volumes": [{"name": "a", "emptyDir": {"mode": 0o700}}, {"name": "b", "projected": projected}],
    }
    _, pod = await create(api, "pods", spec)
    strict = path_of("pods") + "?fieldValidation=Strict"
    binding = {"metadata": {"name": "x"}, "target": {"name": "Not a name"}}
    observed = {
        "alpha field": pod["spec"]["volumes"][0]["emptyDir"],
        "strict alpha field": (await api.call("POST", strict, {"metadata": {"name": "y"}, "spec": spec}))[0],
        "projection": list(pod["spec"]["volumes"][1]["projected"]["sources"][0]),
        "Pod limits": pod["spec"]["resources"].get("limits"),
        "binding": (await api.call("POST", path_of("pods", "x", "binding"), binding))[0],
    }
    await api.call("PATCH", path_of("pods", "x", "status"), {"status": {"phase": "Running"}}, MERGE)
    await create(api, "poddisruptionbudgets.policy", {"selector": {}})
    pending = {f"p{number}": "2026-01-01T00:00:00Z" for number in range(2001)}
    status = {"status": {"observedGeneration": 1, "disruptedPods": pending}}
    await api.call("PATCH", path_of("poddisruptionbudgets.policy", "x", "status"), status, MERGE)
    baseline = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
    await api.call("PATCH", "/api/v1/namespaces/test", baseline, MERGE)
    await api.server.cache.catch_up()
    code, refusal = await api.call("POST", path_of("pods", "x", "eviction"), {"metadata": {"name": "x"}})
    tuned = {
        "containers": [CONTAINER],
        "securityContext": {"sysctls": [{"name": versions.TCP_SYSCTLS[0], "value": "1"}]},
    }
    return observed | {
        "eviction causes": (code, len(refusal["details"].get("causes", ()))),
        "sysctl": (await create(api, "pods", tuned, "z"))[0],
    }


async def observe_other_writes(api):
    code, autoscaler = await create(api, "horizontalpodautoscalers.autoscaling", AUTOSCALER)
    union = [{"rule": "size(self + ['a']) == 1"}]
    crew = {"type": "array", "items": {"type": "string"}, "maxItems": 3}
    crew |= {"x-kubernetes-list-type": "set", "x-kubernetes-validations": union}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"crew": crew}}}
    ships = {"group": "sea.test", "scope": "Cluster", "names": {"plural": "ships", "kind": "Ship"}}
    ships["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    await create(api, "customresourcedefinitions.apiextensions.k8s.io", ships, "ships.sea.test")
    await until(lambda: api.server.registry.find("sea.test", "v1", "ships"), "the CRD is served")
    ship = {"apiVersion": "sea.test/v1", "kind": "Ship", "metadata": {"name": "x"}, "crew": ["a"]}
    merged, _ = await api.call("POST", "/apis/sea.test/v1/ships", ship)
    await api.call("DELETE", "/api/v1/namespaces/test")
    await api.call("PUT", "/api/v1/namespaces/test/finalize", {"metadata": {"name": "test"}})
    await api.server.cache.catch_up()
    updated, _ = await api.call("PATCH", path_of("serviceaccounts", "default"), {"secrets": [{"name": "s"}]}, MERGE)
    return {
        "scale to zero": (code, autoscaler["metadata"].get("generation")),
        "union of sets": merged,
        "update without namespace": updated,
    }


EXPECTED = {
    "minor": ("36", "37"),
    "preferred metrics": ("v1beta1", "v1"),
    "second column": ("Created At", "Scope"),
    "new kind": (404, 200),
    "new group": (404, 200),
    "new role": (404, 200),
    "metrics v1": (404, 200),
    "pool selector": (400, 200),
    "alpha field": ({}, {}),
    "strict alpha field": (400, 201),
    "projection": ([], ["clusterTrustBundle"]),
    "Pod limits": (None, {"memory": "2Mi"}),
    "binding": (201, 422),
    "eviction causes": ((403, 0), (403, 1)),
    "sysctl": (403, 201),
    "scale to zero": ((422, None), (201, 1)),
    "union of sets": (422, 201),
    "update without namespace": (404, 200),
}
"""The result of each observation in each version."""


@pytest.mark.parametrize(("index", "version"), list(enumerate(versions.SUPPORTED)))
async def test_behavior_follows_the_version(index, version, tmp_path):
    async with serving_version(version, tmp_path) as api:
        await api.namespace("test")
        observed = await observe_documents(api) | await observe_pods(api) | await observe_other_writes(api)
        await api.call("GET", "/api/v1/endpoints")
        _, metrics = await api.call("GET", "/metrics")

    assert observed == {name: results[index] for name, results in EXPECTED.items()}
    assert [line.partition("{")[2] for line in metrics.splitlines() if line.startswith("apiserver_requested_dep")] == [
        'group="",removed_release="",resource="endpoints",subresource="",version="v1"} 1'
    ]


async def test_an_older_version_keeps_the_fields_and_objects_of_a_newer_one(tmp_path):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [CONTAINER]}}
    specs = {
        "statefulsets.apps": {"selector": {"matchLabels": {"a": "b"}}, "template": template},
        "horizontalpodautoscalers.autoscaling": AUTOSCALER,
        "csidrivers.storage.k8s.io": {"preventPodSchedulingIfMissing": True},
    }
    async with serving_version("1.37", tmp_path) as api:
        await api.namespace("test")
        stored = {resource: (await create(api, resource, spec))[1] for resource, spec in specs.items()}
        _, stored["nodes"] = await create(api, "nodes", {}, status={"nodeInfo": {"runningInUserNamespace": True}})
        _, rule = await create(api, resources.DEVICE_TAINT_RULES.qualified, TAINT)
    assert stored["statefulsets.apps"]["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"] == 1
    assert stored["nodes"]["status"]["nodeInfo"]["runningInUserNamespace"]

    async with serving_version("1.36", tmp_path) as api:
        for resource, obj in stored.items():
            assert await api.call("PUT", path_of(resource, "x") + "?fieldValidation=Strict", obj) == (200, obj)

    async with serving_version("1.37", tmp_path) as api:
        assert await api.call("GET", f"{RULES}/x") == (200, rule)


async def test_only_unreadable_objects_can_be_deleted_unsafely(tmp_path):
    async with serving_version("1.37", tmp_path) as api:
        await api.namespace("test")
        await api.server.backend.commit([], [backend.put(b"/registry/secrets/test/x", b"k8s:enc:lost", 0)], [])
        role = {"rules": [{"verbs": ["delete"], "apiGroups": [""], "resources": ["secrets"]}]}
        binding = {"roleRef": {"kind": "Role", "name": "x"}, "subjects": [{"kind": "User", "name": "ann"}]}
        await create(api, "roles.rbac.authorization.k8s.io", None, **role)
        await create(api, "rolebindings.rbac.authorization.k8s.io", None, **binding)
        secret, unsafe = path_of("secrets", "x"), {OPTION: True}

        _, refusal = await api.call("DELETE", secret, unsafe, **{"Impersonate-User": "ann"})
        assert "cannot unsafe-delete-ignore-read-errors" in refusal["message"]
        for path, options, expected in [
            (secret, {}, 500),
            (path_of("serviceaccounts", "default"), unsafe, 409),
            (path_of("secrets"), unsafe, 422),
            (secret, unsafe | {"gracePeriodSeconds": 0}, 422),
            (secret, unsafe | {"dryRun": ["All"]}, 200),
            (f"{secret}?{OPTION}=true", None, 200),
            (secret, unsafe, 404),
        ]:
            assert (await api.call("DELETE", path, options))[0] == expected, (path, options)
        assert (await api.call("GET", path_of("secrets")))[1]["items"] == []


def static(kind, **fields):
    return {"apiVersion": ADMISSION, "kind": kind, "metadata": {"name": "a.static.k8s.io"}, **fields}


ANY_CREATION = [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["CREATE"]}]
BINDING = static(
    "ValidatingAdmissionPolicyBinding", spec={"policyName": "a.static.k8s.io", "validationActions": ["Deny"]}
)


def policy_against(name, **fields):
    validations = [{"expression": f"object.metadata.name != '{name}'"}]
    spec = {"matchConstraints": {"resourceRules": ANY_CREATION}, "validations": validations, **fields}
    return static("ValidatingAdmissionPolicy", spec=spec)


def write_manifests(directory, **by_plugin):
    """Return the flag that loads them."""
    head, plugins = {"apiVersion": "apiserver.config.k8s.io/v1"}, []
    for plugin, objects in by_plugin.items():
        (directory / plugin).mkdir(exist_ok=True)
        (directory / plugin / "all.yaml").write_text(yaml.safe_dump_all(objects))
        kind = "WebhookAdmissionConfiguration" if plugin.endswith("Webhook") else f"{plugin}Configuration"
        fields = head | {"kind": kind, "staticManifestsDir": str(directory / plugin)}
        plugins.append({"name": plugin, "configuration": fields})
    (directory / "admission.json").write_text(json.dumps(head | {"kind": "AdmissionConfiguration", "plugins": plugins}))
    return f"--admission-control-config-file={directory}/admission.json"


async def test_manifests_also_admit_admission_configuration_and_are_reloaded(tmp_path):
    async with webhook_server(tmp_path) as server:
        server.handlers["/"] = lambda request: {"allowed": request["name"] != "hooked"}
        hook = {"name": "a.b.test", "clientConfig": server.client("/"), "rules": ANY_CREATION}
        hook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
        flag = write_manifests(
            tmp_path,
            ValidatingAdmissionPolicy=[policy_against("first"), BINDING],
            MutatingAdmissionWebhook=[static("MutatingWebhookConfiguration", webhooks=[hook])],
        )
        async with serving_version("1.37", tmp_path, flag) as api:

            async def admitted():
                api.server.files.poll()
                path = f"/apis/{ADMISSION}/validatingwebhookconfigurations?dryRun=All"
                names = ("first", "second", "hooked", "b.static.k8s.io")
                return [
                    name for name in names if (await api.call("POST", path, {"metadata": {"name": name}}))[0] == 201
                ]

            assert await admitted() == ["second"]
            write_manifests(tmp_path, ValidatingAdmissionPolicy=[policy_against("second"), BINDING])
            assert await admitted() == ["first"]
            write_manifests(tmp_path, ValidatingAdmissionPolicy=[BINDING])
            assert await admitted() == ["first"]
            (tmp_path / "ValidatingAdmissionPolicy/all.yaml").unlink()
            assert await admitted() == ["first", "second"]


@pytest.mark.parametrize(
    ("version", "objects", "problem"),
    [
        ("1.36", [policy_against("a")], "requires Kubernetes 1.37"),
        ("1.37", [BINDING], "not in the directory"),
        ("1.37", [BINDING, BINDING], "defined twice"),
        ("1.37", [BINDING | {"metadata": {"name": "a"}}], "must end with"),
        ("1.37", [static("MutatingWebhookConfiguration")], "expected a ValidatingAdmissionPolicy"),
        ("1.37", [policy_against("a", validation=[])], "unknown field"),
        ("1.37", [policy_against("a", paramKind={"apiVersion": "v1", "kind": "ConfigMap"})], "not supported"),
    ],
)
def test_invalid_manifests_are_rejected(version, objects, problem, tmp_path):
    path = write_manifests(tmp_path, ValidatingAdmissionPolicy=objects).partition("=")[2]
    with versions.serving(version), pytest.raises(ValueError, match=problem):
        StaticManifests(configuration.load(path), FileChanges(()))


async def test_an_older_server_proxies_new_kinds_to_a_running_peer(etcd_url, tmp_path):
    front_proxy = ensure_front_proxy(tmp_path)
    flags = [f"--etcd-servers={etcd_url}", *front_proxy]
    newer = control_plane(kubernetes_version="1.37", controllers="", scheduler=False, apiserver_flags=flags)
    with contextlib.ExitStack() as running:
        peer = await asyncio.to_thread(running.enter_context, newer)
        async with serving(etcd_url, tmp_path, f"--peer-ca-file={peer.ca_file}", *front_proxy) as api:
            registry = api.server.registry
            (lease,) = await until(lambda: registry.list(resources.LEASES, "kube-system"), "the peer has a Lease")

            assert (await create(api, resources.DEVICE_TAINT_RULES.qualified, TAINT))[0] == 201
            assert (await api.call("GET", f"{RULES}/x"))[1]["spec"]["taint"]["key"] == "broken"
            assert (await api.call("GET", RULES, **{"Impersonate-User": "ann"}))[0] == 403

            await asyncio.to_thread(running.close)
            path = resources.LEASES.path("kube-system", lease["metadata"]["name"])
            await api.call("PATCH", path, {"spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}}, MERGE)
            assert (await api.call("GET", RULES))[0] == 404
            await IdentityLease(registry, api.server.backend, "127.0.0.1", api.server.port).sync()
            assert (await api.call("GET", path))[0] == 404
