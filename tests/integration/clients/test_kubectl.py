"""The kubectl commands that need only the API and its controllers, on `hanse-cluster` with a simulated node."""

import json
import pathlib

import pytest

from cluster.testing import control_plane
from tests.machines.conftest import WEB, Kubectl
from tests.waiting import eventually


@pytest.fixture(scope="module")
def person():
    with control_plane(hollow_nodes=1, kubernetes_version="1.37") as plane:
        yield Kubectl(plane.kubeconfig)


@pytest.fixture(scope="module")
def namespace(person):
    person.kubectl("create", "namespace", "people")
    return "people"


def test_create_subcommands(person: Kubectl, namespace: str) -> None:
    person.kubectl("create", "configmap", "c", "--from-literal=k=v", "-n", namespace)
    person.kubectl("create", "secret", "generic", "s", "--from-literal=password=x", "-n", namespace)
    person.kubectl("create", "serviceaccount", "robot", "-n", namespace)
    token = person.kubectl("create", "token", "robot", "-n", namespace).strip()

    assert token.count(".") == 2
    assert person.get("secret", "s", "-n", namespace)["data"] == {"password": "eA=="}
    who = person.kubectl("auth", "whoami", f"--token={token}", "-o", "jsonpath={.status.userInfo.username}")
    assert who in (f"system:serviceaccount:{namespace}:robot", "kubernetes-admin")


def test_auth_can_i(person: Kubectl, namespace: str) -> None:
    assert person.kubectl("auth", "can-i", "create", "pods", "-n", namespace).strip() == "yes"
    denied = person.try_kubectl("auth", "can-i", "list", "secrets", "-n", namespace,
                                "--as", f"system:serviceaccount:{namespace}:default")  # fmt: skip
    assert denied.out.strip() == "no"


def test_labels_and_annotations(person: Kubectl, namespace: str) -> None:
    person.kubectl("create", "deployment", "web", f"--image={WEB}", "-n", namespace)
    person.kubectl("label", "deployment", "web", "tier=front", "-n", namespace)
    person.kubectl("annotate", "deployment", "web", "note=hello", "-n", namespace)

    metadata = person.get("deployment", "web", "-n", namespace)["metadata"]
    assert (metadata["labels"]["tier"], metadata["annotations"]["note"]) == ("front", "hello")


def test_permissions_are_listed_and_reconciled(person: Kubectl, namespace: str) -> None:
    account = f"system:serviceaccount:{namespace}:default"
    reader = ("create", "role", "reader", "--verb=get,list", "--resource=pods,pods/log", "-n", namespace)
    role = person.kubectl(*reader, "--dry-run=client", "-o", "yaml")
    person.kubectl("auth", "reconcile", "-f", "-", "-n", namespace, stdin=role)
    person.kubectl("create", "rolebinding", "reader", "--role=reader", f"--serviceaccount={namespace}:default",
                   "-n", namespace)  # fmt: skip

    can_get = ("auth", "can-i", "get", "pods", "-n", namespace, "--as", account)
    eventually(lambda: person.try_kubectl(*can_get).out.strip() == "yes", "the authorizer has seen the RoleBinding")
    listed = person.kubectl("auth", "can-i", "--list", "-n", namespace, "--as", account).splitlines()
    assert any(line.split()[0] == "pods/log" and "[get list]" in line for line in listed), listed


def test_the_api_is_explained_and_listed(person: Kubectl) -> None:
    assert "maxUnavailable" in person.kubectl("explain", "deployment.spec.strategy", "--recursive")
    assert "VERSION:    v2" in person.kubectl("explain", "hpa", "--api-version=autoscaling/v2")
    names = person.kubectl("api-resources", "--verbs=list", "--namespaced", "-o", "name").split()
    assert {"pods", "deployments.apps", "networkpolicies.networking.k8s.io", "leases.coordination.k8s.io"} <= set(names)
    assert {"v1", "apps/v1", "batch/v1"} <= set(person.kubectl("api-versions").split())
    assert "is running at" in person.kubectl("cluster-info")
    assert json.loads(person.kubectl("get", "--raw", "/version"))["minor"] == "37"


def test_a_rollout_is_paused_resumed_and_restarted(person: Kubectl, namespace: str) -> None:
    here = ("-n", namespace)
    person.kubectl("create", "deployment", "rolls", f"--image={WEB}", *here)
    person.kubectl("rollout", "pause", "deployment/rolls", *here)
    person.kubectl("set", "env", "deployment/rolls", "COLOR=blue", *here)
    person.kubectl("set", "resources", "deployment/rolls", "--requests=cpu=1m", *here)
    person.kubectl("rollout", "resume", "deployment/rolls", *here)
    person.kubectl("rollout", "restart", "deployment/rolls", *here)
    person.kubectl("rollout", "status", "deployment/rolls", *here, "--timeout=60s")

    template = person.get("deployment", "rolls", *here)["spec"]["template"]
    assert "kubectl.kubernetes.io/restartedAt" in template["metadata"]["annotations"]
    assert template["spec"]["containers"][0]["env"] == [{"name": "COLOR", "value": "blue"}]
    person.kubectl("autoscale", "deployment/rolls", "--min=1", "--max=2", "--cpu=80%", *here)
    assert person.get("hpa", "rolls", *here)["spec"]["maxReplicas"] == 2
    person.kubectl("delete", "deployment,hpa", "rolls", *here)


def test_objects_are_edited_patched_and_replaced(person: Kubectl, namespace: str, tmp_path: pathlib.Path) -> None:
    here = ("-n", namespace)
    person.kubectl("create", "configmap", "changed", "--from-literal=a=1", *here)
    for kind, patch in (
        ("json", '[{"op":"add","path":"/data/b","value":"2"}]'), ("merge", '{"data":{"c":"3"}}'),
        ("strategic", '{"data":{"a":null}}'),
    ):  # fmt: skip
        person.kubectl("patch", "configmap", "changed", f"--type={kind}", "-p", patch, *here)
    assert person.get("configmap", "changed", *here)["data"] == {"b": "2", "c": "3"}

    file = tmp_path / "changed.json"
    file.write_text(json.dumps({**person.get("configmap", "changed", *here), "data": {"d": "4"}}))
    person.kubectl("replace", "-f", str(file), *here)
    stale = person.try_kubectl("replace", "-f", str(file), *here)
    assert (stale.code, "the object has been modified" in stale.err) == (1, True)
    person.kubectl("apply", "--server-side", "--force-conflicts", "-f", "-", *here, stdin=json.dumps(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "changed"}, "data": {"e": "5"}}
    ))  # fmt: skip
    assert person.get("configmap", "changed", *here)["data"] == {"d": "4", "e": "5"}
