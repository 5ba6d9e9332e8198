"""Helm 3 and Helm 4 against real workloads: hooks, tests, upgrades, and rollback of failed upgrades."""

import json
import os
import pathlib
import uuid
from collections.abc import Callable, Iterator

import pytest

from tests.helm_programs import PINS, helm_program
from tests.machines.conftest import Done, Operator, long_run, run
from tests.waiting import eventually

CHART = pathlib.Path(__file__).parents[1] / "charts" / "shop"
Helm = Callable[..., Done]
OLDEST, *NEWER = PINS


@pytest.fixture(params=[OLDEST, *(pytest.param(newer, marks=long_run) for newer in NEWER)])
def helm(request: pytest.FixtureRequest, cluster: Operator) -> Iterator[Helm]:
    """Run this Helm version in its own namespace. test_6_federation.py uses the newest version."""
    program, name = helm_program(request.param), f"shop-{uuid.uuid4().hex[:6]}"
    environment = {"HOME": str(cluster.home), "KUBECONFIG": str(cluster.kubeconfig), "PATH": os.environ["PATH"]}

    def helm(*args: str, code: int = 0) -> Done:
        done = run([str(program), *args, "-n", name], env=environment, timeout=120)
        assert done.code == code, f"helm {' '.join(args)} ended with {done.code}: {done.err}{done.out}"
        return done

    cluster.kubectl("create", "namespace", name)
    yield helm
    cluster.kubectl("delete", "namespace", name, "--wait=false")


def test_release_lifecycle_waits_for_its_pods(helm: Helm, cluster: Operator) -> None:
    helm("install", "shop", str(CHART), "--wait", "--timeout=60s")
    helm("test", "shop", "--timeout=60s")
    helm("upgrade", "shop", str(CHART), "--set", "color=green", "--wait", "--timeout=60s")

    failed = helm(
        "upgrade", "shop", str(CHART), "--set", "color=red,migration=false", "--atomic", "--timeout=60s", code=1
    )
    assert "post-upgrade hooks failed" in failed.err
    history = json.loads(helm("history", "shop", "-o", "json").out)
    assert [entry["status"] for entry in history] == ["superseded", "superseded", "failed", "deployed"]
    values = json.loads(helm("get", "values", "shop", "-o", "json").out)
    assert values == {"color": "green"}, "the failed upgrade is undone"

    helm("rollback", "shop", "1", "--wait", "--timeout=60s")

    def ready() -> int:
        [deployment] = cluster.get("deployments", "-A", "-l", "app.kubernetes.io/instance=shop")["items"]
        return int(deployment["status"].get("readyReplicas", 0))

    assert ready() >= 2
    # Helm waits only for the new ReplicaSet, so the last old Pod may still be counted.
    eventually(lambda: ready() == 2, "only the new Pods are left")
    helm("uninstall", "shop", "--wait", "--timeout=60s")
    left = cluster.kubectl("get", "deployments", "-A", "-l", "app.kubernetes.io/instance=shop", "-o", "name")
    assert left == "", "uninstall waits until all is gone"
