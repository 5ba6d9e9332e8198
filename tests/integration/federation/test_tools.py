"""kubectl and Helm behave as they do on a single cluster: rollouts finish and waits return."""

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.client.rest import ApiClient
from cluster.testing import control_plane
from tests.helm_programs import PINS, helm_program
from tests.integration.federation.members import controllers, join_members
from tests.integration.federation.processes import NEEDS_KUBECTL, Endpoint, federation_apiserver
from tests.waiting import TIMEOUT

CHART = Path(__file__).parents[2] / "charts" / "shop"
WAIT = f"--timeout={TIMEOUT:g}s"


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    with (
        control_plane(hollow_nodes=2) as east,
        control_plane(hollow_nodes=2) as west,
        federation_apiserver(tmp_path_factory.mktemp("federation")) as running,
        controllers(running),
    ):
        asyncio.run(_join(running, {"east": east.kubeconfig, "west": west.kubeconfig}))
        yield running


async def _join(endpoint: Endpoint, members: dict[str, Path]) -> None:
    async with ApiClient.from_kubeconfig(endpoint.kubeconfig) as federation:
        await join_members(federation, members)


@NEEDS_KUBECTL
def test_rollout_status_wait_and_delete_complete(endpoint: Endpoint) -> None:
    endpoint.did("create", "deployment", "web", "--image=registry.test/web:1", "--replicas=4")
    assert "successfully rolled out" in endpoint.did("rollout", "status", "deployment/web", WAIT)
    endpoint.did("wait", "deployment/web", "--for=condition=Available", WAIT)
    assert "4/4" in endpoint.did("get", "deployment", "web")
    endpoint.did("set", "image", "deployment/web", "web=registry.test/web:2")
    endpoint.did("rollout", "status", "deployment/web", WAIT)
    pods = json.loads(endpoint.did("get", "pods", "-l", "app=web", "-o", "json"))["items"]
    staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    assert [pod["spec"]["containers"][0]["image"] for pod in staying] == ["registry.test/web:2"] * 4
    endpoint.did("create", "job", "once", "--image=registry.test/once:1")
    endpoint.did("delete", "deployment", "web", WAIT)
    endpoint.did("wait", "placement/deployment.apps-web", "--for=delete", WAIT)


@pytest.mark.parametrize("version", PINS)
def test_helm_wait_completes(endpoint: Endpoint, version: str) -> None:
    helm = helm_program(version)
    environment = {"HOME": str(endpoint.home), "KUBECONFIG": str(endpoint.kubeconfig), "PATH": os.environ["PATH"]}

    def run(*arguments: str) -> str:
        done = subprocess.run(
            [helm, *arguments], env=environment, capture_output=True, text=True, timeout=90, check=False
        )
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout

    here = ("--namespace=shop", "--timeout=60s", "--wait")
    run("install", "shop", str(CHART), "--set=jobs=false", "--create-namespace", *here)
    assert "deployed" in run("status", "shop", "--namespace=shop")
    run("uninstall", "shop", *here)
