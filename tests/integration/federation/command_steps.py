"""Steps of the tests that use `federate` and kubectl as an operator does."""

import json
import subprocess

from tests.integration.federation.processes import Endpoint
from tests.waiting import eventually


def wait_for_output(endpoint: Endpoint, expected: str, *arguments: str) -> None:
    """Run kubectl until it prints `expected`."""
    eventually(lambda: endpoint.kubectl(*arguments).stdout.strip() == expected, f"{arguments} prints {expected!r}")


def run(*arguments: str, code: int = 0) -> str:
    """Run a `federate` command that only reads, and return its output."""
    argv = ["federate", *arguments]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == code, (arguments, done.stdout, done.stderr)
    return done.stdout or done.stderr


def deployment(name: str, replicas: int) -> str:
    labels = {"app": name}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "hanse.local/web:1"}]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
    head = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "default"}}
    return json.dumps({**head, "spec": spec})
