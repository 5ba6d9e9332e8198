"""Simulated Nodes report what a kubelet would, so that the controllers above them do their work."""

import urllib.error
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.testing import ControlPlane, control_plane
from tests.integration.single_process import call, deployment, kubectl
from tests.waiting import eventually

CORE, JOBS = "/api/v1/namespaces/default", "/apis/batch/v1/namespaces/default/jobs"
CONTAINERS = [{"name": "c", "image": "web:1"}]


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with control_plane(hollow_nodes=2) as running:
        yield running


def running_pod(plane: ControlPlane, name: str, **spec: Any) -> None:
    call(plane, f"{CORE}/pods", {"metadata": {"name": name}, "spec": {"containers": CONTAINERS, **spec}})
    eventually(lambda: call(plane, f"{CORE}/pods/{name}")["status"]["phase"] == "Running", "the Pod runs")


def true_conditions(plane: ControlPlane, path: str) -> set[str]:
    return {
        condition["type"]
        for condition in call(plane, path)["status"].get("conditions", ())
        if condition["status"] == "True"
    }


def test_first_request_finds_the_defaults(plane: ControlPlane) -> None:
    call(plane, f"{CORE}/serviceaccounts/default")
    call(plane, f"{CORE}/configmaps/kube-root-ca.crt")
    published = call(plane, "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication")
    assert "BEGIN CERTIFICATE" in published["data"]["requestheader-client-ca-file"]
    for node in call(plane, "/api/v1/nodes")["items"]:
        assert not node["spec"].get("taints")
        assert node["status"]["nodeInfo"]["kubeletVersion"].startswith("v1.")


def test_service_gets_an_endpoint_for_each_pod(plane: ControlPlane) -> None:
    call(plane, "/apis/apps/v1/namespaces/default/deployments", deployment("web", 4))
    service = {"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}
    call(plane, f"{CORE}/services", service)

    def addresses() -> set[str]:
        path = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=kubernetes.io/service-name=web"
        endpoints = [endpoint for piece in call(plane, path)["items"] for endpoint in piece.get("endpoints") or ()]
        return {endpoint["addresses"][0] for endpoint in endpoints if endpoint["conditions"]["ready"]}

    eventually(lambda: len(addresses()) == 4, "four different addresses")


@pytest.mark.parametrize(
    ("name", "policy", "code", "outcome"),
    [("good", "Never", None, "Complete"), ("bad", "Never", "3", "Failed"), ("restarted", "OnFailure", "1", "Failed")],
)
def test_job_finishes(plane: ControlPlane, name: str, policy: str, code: str | None, outcome: str) -> None:
    notes = {"hollow.hanse.io/exit-code": code, "hollow.hanse.io/run-seconds": "0"} if code else {}
    template = {"metadata": {"annotations": notes}, "spec": {"containers": CONTAINERS, "restartPolicy": policy}}
    call(plane, JOBS, {"metadata": {"name": name}, "spec": {"backoffLimit": 0, "template": template}})
    eventually(lambda: outcome in true_conditions(plane, f"{JOBS}/{name}"), f"the Job is {outcome}")


def test_pod_follows_its_readiness_gate_and_image(plane: ControlPlane) -> None:
    running_pod(plane, "gated", readinessGates=[{"conditionType": "example.org/open"}])
    assert "Ready" not in true_conditions(plane, f"{CORE}/pods/gated")
    patch = '{"status": {"conditions": [{"type": "example.org/open", "status": "True"}]}}'
    kubectl(plane.kubeconfig, "patch", "pod", "gated", "--subresource=status", "-p", patch)
    eventually(lambda: "Ready" in true_conditions(plane, f"{CORE}/pods/gated"), "the Pod is ready")
    kubectl(plane.kubeconfig, "set", "image", "pod/gated", "c=web:2")
    eventually(lambda: call(plane, f"{CORE}/pods/gated")["status"]["containerStatuses"][0]["image"] == "web:2")


def test_logs_are_empty_and_other_calls_say_why_they_fail(plane: ControlPlane) -> None:
    running_pod(plane, "quiet")
    assert kubectl(plane.kubeconfig, "logs", "quiet") == ""
    with pytest.raises(urllib.error.HTTPError) as refused:
        call(plane, "/api/v1/nodes/node-1/proxy/stats/summary")
    with refused.value:
        assert b"is simulated" in refused.value.read()
