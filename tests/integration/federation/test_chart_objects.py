"""What charts bring besides workloads: webhooks, APIServices, test Pods, dependents and objects that stay local."""

import json

import pytest

from tests.federations.hollow import exists, hollow_federation
from tests.integration.federation.processes import NEEDS_KUBECTL
from tests.ports import free_ports
from tests.waiting import eventually

pytestmark = NEEDS_KUBECTL
WHERE = r"-o=jsonpath={.metadata.labels.federation\.hanse\.io/cluster}"
CALLED = "federation.hanse.io/call-from-federation"


@pytest.fixture(scope="module")
def federation(tmp_path_factory):
    with hollow_federation(tmp_path_factory.mktemp("federation")) as running:
        yield running


def webhook(client):
    return f"""
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{name: check}}
webhooks:
- name: check.example.com
  clientConfig: {client}
  sideEffects: None
  admissionReviewVersions: [v1]
  objectSelector: {{matchLabels: {{checked: "yes"}}}}
  rules: [{{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}}]
"""


def test_federation_calls_url_webhooks_and_leaves_service_webhooks_to_members(federation):
    api = federation.api
    checked = "{apiVersion: v1, kind: ConfigMap, metadata: {name: checked, labels: {checked: 'yes'}}}"

    def is_called(endpoint):
        return "failed calling webhook" in endpoint.kubectl("create", "--dry-run=server", "-f-", stdin=checked).stderr

    api.did("create", "-f-", stdin=webhook("{service: {namespace: default, name: absent}}"))
    eventually(lambda: is_called(federation.east), "the webhook to act in a member")
    api.did("create", "--dry-run=server", "-f-", stdin=checked)
    api.did("annotate", "validatingwebhookconfiguration/check", f"{CALLED}=true")
    eventually(lambda: is_called(api), "the webhook to act at the federation")
    invalid = api.kubectl("annotate", "--overwrite", "validatingwebhookconfiguration/check", f"{CALLED}=yes")
    assert "must be true or false" in invalid.stderr
    api.did("replace", "-f-", stdin=webhook(f"{{url: 'https://127.0.0.1:{free_ports(1)[0]}'}}"))
    eventually(lambda: is_called(api), "the URL to be called")
    api.did("annotate", "validatingwebhookconfiguration/check", f"{CALLED}=false")
    eventually(lambda: not is_called(api), "the URL to be left to the members")
    api.did("delete", "validatingwebhookconfiguration/check")


def test_api_service_blocks_neither_discovery_nor_namespace_deletion(federation):
    api_service = """
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.adapter.example.com}
spec: {group: adapter.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 100,
       insecureSkipTLSVerify: true, service: {namespace: default, name: absent}}
"""
    api = federation.api
    api.did("create", "-f-", stdin=api_service)
    assert "adapter.example.com" not in api.did("get", "--raw", "/apis")
    api.did("create", "namespace", "brief")
    api.did("delete", "namespace", "brief", "--timeout=30s")
    api.did("delete", "apiservice/v1.adapter.example.com")


def test_pod_runs_in_the_member_of_its_release_and_can_be_deleted(federation):
    api = federation.api
    api.did("create", "namespace", "shop")
    policy = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: west, namespace: shop}
spec:
  resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}]
  placement: {clusterAffinity: {clusterNames: [west]}}
"""
    api.did("create", "-f-", stdin=policy)
    api.did("-nshop", "create", "deployment", "web", "--image=registry.test/web:1")
    api.did("-nshop", "rollout", "status", "deployment/web", "--timeout=30s")
    run = ("-nshop", "run", "probe", "--image=registry.test/probe:1", "--restart=Never")
    api.did(*run, "--dry-run=server")
    assert api.did(*run, WHERE) == "west"
    api.did("-nshop", "wait", "pod/probe", "--for=condition=Ready", "--timeout=30s")
    assert "AlreadyExists" in api.kubectl(*run).stderr
    assert not exists(federation.east, "-nshop", "pod/probe")
    api.did("-nshop", "delete", "pod/probe", "--timeout=30s")
    assert not exists(federation.west, "-nshop", "pod/probe")
    assert "NotFound" in api.kubectl("-nshop", "delete", "pod/probe").stderr


def test_applied_pod_goes_to_the_cluster_in_its_label_and_passes_admission(federation):
    api = federation.api
    api.did("create", "namespace", "guarded")
    api.did("label", "namespace", "guarded", "pod-security.kubernetes.io/enforce=baseline")

    def apply(cluster, **spec):
        metadata = {"name": "probe", "namespace": "guarded", "labels": {"federation.hanse.io/cluster": cluster}}
        containers = [{"name": "probe", "image": "registry.test/probe:1"}]
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers, **spec}}
        return api.kubectl("apply", "--server-side", "-f-", WHERE, stdin=json.dumps(pod))

    assert "violates PodSecurity" in apply("west", hostNetwork=True).stderr
    assert "north is not a member" in apply("north").stderr
    api.did("annotate", "namespace", "guarded", "federation.hanse.io/allowed-clusters=west")
    assert "not among the clusters allowed for the namespace" in apply("east").stderr
    eventually(lambda: exists(federation.west, "-nguarded", "serviceaccount/default"), "the namespace in the member")
    for _ in range(2):
        done = apply("west")
        assert done.stdout == "west", done.stderr


@pytest.mark.parametrize(
    ("arguments", "warning"),
    [
        ("-nkube-system create secret generic login", "namespaces that begin with kube- belong to each cluster"),
        ("create role system:reader --verb=get --resource=pods", "each cluster manages its own object"),
        ("create configmap ordinary", ""),
        ("-nfederation-system create configmap own", ""),
    ],
)
def test_objects_that_reach_no_member_get_a_warning(federation, arguments, warning):
    done = federation.api.kubectl(*arguments.split())
    assert done.returncode == 0
    assert warning in done.stderr
    assert ("is not propagated to member clusters" in done.stderr) == bool(warning)


def test_dependents_are_collected_unless_orphaned(federation):
    api = federation.api

    def create(name, *owners):
        references = [{"apiVersion": "v1", "kind": "ConfigMap", "name": one, "uid": uid} for one, uid in owners]
        obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "ownerReferences": references}}
        return name, api.did("create", "-f-", "-o=jsonpath={.metadata.uid}", stdin=json.dumps(obj))

    first, second = create("first"), create("second")
    create("grandchild", create("child", first))
    create("shared", first, second)
    create("orphan", second)
    eventually(lambda: exists(federation.east, "configmap/orphan"), "the copies")
    api.did("delete", "configmap/first")
    eventually(lambda: not exists(federation.east, "configmap/grandchild"), "the dependents to be deleted")
    assert exists(api, "configmap/shared")
    api.did("delete", "configmap/second", "--cascade=orphan", "--timeout=30s")
    assert api.did("get", "configmap/orphan", "-o=jsonpath={.metadata.name}{.metadata.ownerReferences}") == "orphan"
