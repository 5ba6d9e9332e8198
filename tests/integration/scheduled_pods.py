"""A control plane with two simulated Nodes, and Pods to schedule on them."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster.testing import ControlPlane, control_plane
from tests.integration.single_process import call
from tests.waiting import eventually

PODS = "/api/v1/namespaces/default/pods"


def pod(name: str, **spec: Any) -> dict[str, Any]:
    resources = {"requests": spec.pop("requests", {}), "limits": spec.pop("limits", {})}
    containers = [{"name": "c", "image": "web:1", "resources": resources}]
    return {
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"containers": containers, "terminationGracePeriodSeconds": 1, **spec},
    }


def patch(plane: ControlPlane, path: str, body: Any) -> None:
    """Apply a JSON merge patch with kubectl."""
    argv = [str(Path(sys.executable).parent / "kubectl"), f"--kubeconfig={plane.kubeconfig}", "patch", *path.split()]
    subprocess.run([*argv, "--type=merge", "-p", json.dumps(body)], check=True, capture_output=True)


@contextlib.contextmanager
def cluster() -> Iterator[ControlPlane]:
    """Run a control plane with two Nodes and the default ServiceAccount."""
    with control_plane(hollow_nodes=2) as plane:
        accounts = "/api/v1/namespaces/default/serviceaccounts"
        eventually(lambda: bool(call(plane, accounts)["items"]), "the default ServiceAccount is there")
        yield plane


def node_of(plane: ControlPlane, name: str) -> str:
    return call(plane, f"{PODS}/{name}")["spec"].get("nodeName", "")
