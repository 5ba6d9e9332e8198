"""Clients and objects for tests of the single-process control plane."""

import json
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from cluster.testing import ControlPlane
from tests.kubectl import KUBECTL

OTHER_PLUGINS_OFF = [f"-pno:{name}" for name in ("cacheprovider", "asyncio", "schemathesis", "hypothesispytest")]
"""Options for a pytest that a test starts."""


def call(plane: ControlPlane, path: str, body: Any = None, method: str = "") -> Any:
    """Send a request and return the decoded response."""
    request = urllib.request.Request(
        plane.url + path,
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {plane.token}", "Content-Type": "application/json"},
        method=method or ("GET" if body is None else "POST"),
    )
    context = ssl.create_default_context(cafile=plane.ca_file)
    with urllib.request.urlopen(request, context=context, timeout=60) as response:
        raw = response.read()
    return json.loads(raw) if raw.startswith(b"{") else raw


def deployment(name: str, replicas: int) -> dict[str, Any]:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "web:1"}]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def kubectl(kubeconfig: Path, *words: str) -> str:
    assert KUBECTL is not None
    done = subprocess.run([KUBECTL, f"--kubeconfig={kubeconfig}", *words], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout
