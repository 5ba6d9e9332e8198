"""The settings of `control_plane()`: CRDs, controllers, API server flags and restricted users."""

import base64
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.testing import ControlPlane, StartError, control_plane
from tests.integration.single_process import call, deployment, kubectl
from tests.kubectl import KUBECTL
from tests.waiting import eventually

VERSION = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
NAMES = {"plural": "widgets", "kind": "Widget"}
WIDGETS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "widgets.example.org"},
    "spec": {"group": "example.org", "scope": "Namespaced", "names": NAMES, "versions": [VERSION]},
}


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    crds = tmp_path_factory.mktemp("crds")
    (crds / "widgets.yaml").write_text(f"---\n{json.dumps(WIDGETS)}\n---\n")
    (crds / "kustomization.yaml").write_text("resources: [widgets.yaml]\n")
    flags = ["--enable-admission-plugins=AlwaysPullImages"]
    with control_plane(crds=[crds], controllers="*,-replicaset,-serviceaccount", apiserver_flags=flags) as running:
        yield running


def test_crd_is_served_immediately(plane: ControlPlane) -> None:
    widget = {"apiVersion": "example.org/v1", "kind": "Widget", "metadata": {"name": "one"}}
    assert call(plane, "/apis/example.org/v1/namespaces/default/widgets", widget)["metadata"]["uid"]


def test_disabled_controller_does_nothing(plane: ControlPlane) -> None:
    apps = "/apis/apps/v1/namespaces/default"
    call(plane, f"{apps}/deployments", deployment("web", 1))
    eventually(lambda: call(plane, f"{apps}/deployments/web")["status"].get("conditions"), "the Deployment's status")
    assert "observedGeneration" not in eventually(lambda: call(plane, f"{apps}/replicasets")["items"])[0]["status"]
    assert call(plane, "/api/v1/namespaces/default/serviceaccounts")["items"] == []


def test_flag_reaches_the_apiserver_and_pods_need_no_service_account(plane: ControlPlane) -> None:
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "web:1"}]}}
    assert call(plane, "/api/v1/namespaces/default/pods", pod)["spec"]["containers"][0]["imagePullPolicy"] == "Always"


def test_user_has_only_the_granted_permissions(plane: ControlPlane) -> None:
    rules = [{"apiGroups": ["example.org"], "resources": ["widgets"], "verbs": ["create"]}]
    user = plane.user("reader", groups=["team"], cluster_role="view", rules=rules, namespace="default")

    def may(*words: str) -> bool:
        argv = [str(KUBECTL), f"--kubeconfig={user.kubeconfig}", "auth", "can-i", *words]
        return subprocess.run(argv, capture_output=True, text=True, timeout=30).stdout.strip() == "yes"

    assert [may("list", "pods"), may("create", "widgets")] == [True, True]
    assert [may("list", "secrets"), may("list", "pods", "-n", "kube-system")] == [False, False]
    assert "team" in kubectl(user.kubeconfig, "auth", "whoami")
    with pytest.raises(ValueError, match=r"veiw.* not found"):
        plane.user("typo", cluster_role="veiw")


def test_invalid_settings_are_named(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="contains no CustomResourceDefinition"), control_plane(crds=[tmp_path]):
        pass
    with pytest.raises(StartError, match="unknown controller deploymnet"), control_plane(controllers="*,-deploymnet"):
        pass


def test_ignored_flag_is_reported() -> None:
    ignoring = control_plane(controllers="", scheduler=False, apiserver_flags=["--profiling=false"])
    with pytest.warns(UserWarning, match="ignores the flag --profiling"), ignoring as plane:
        assert call(plane, "/readyz") == b"ok"


def test_full_config_maps_and_secrets_are_stored(plane: ControlPlane) -> None:
    metadata = {"name": "full", "annotations": {"note": "x" * 200_000}}
    for plural, data in (("configmaps", '"' * (1 << 20)), ("secrets", base64.b64encode(bytes(1 << 20)).decode())):
        created = call(plane, f"/api/v1/namespaces/default/{plural}", {"metadata": metadata, "data": {"k": data}})
        assert created["data"] == {"k": data}
