"""Helm 3 and Helm 4 manage a release, using every command that needs no running Pod."""

import json
import pathlib
from typing import Any

import pytest

from tests.helm_programs import PINS, helm_program
from tests.integration.clients.conftest import Run
from tests.long_runs import long_run

CHART = pathlib.Path(__file__).parents[2] / "charts" / "shop"
HELM_3, HELM_4 = PINS
QUIET = ("--set", "jobs=false")  # hook Jobs never finish without nodes


@pytest.fixture(params=[pytest.param(HELM_3, marks=long_run), HELM_4])
def helm(request: pytest.FixtureRequest) -> pathlib.Path:
    return helm_program(request.param)


def get(run_as_user: Run, namespace: str, *what: str) -> Any:
    return json.loads(run_as_user("kubectl", "get", *what, "-n", namespace, "-o", "json").stdout)


@pytest.mark.parametrize("helm", PINS, indirect=True)
def test_install_upgrade_rollback_and_uninstall(run_as_user: Run, namespace: str, helm: pathlib.Path) -> None:
    here = ("-n", namespace)
    installed = json.loads(run_as_user(helm, "install", "shop", CHART, *QUIET, *here, "-o", "json").stdout)
    assert installed["info"]["status"] == "deployed"
    settings = get(run_as_user, namespace, "configmap", "shop-settings")["data"]
    assert (settings["color"], settings["hasDeployments"]) == ("blue", "true")
    assert settings["version"].startswith("v1.36.")
    assert get(run_as_user, namespace, "basket", "shop")["spec"] == {"size": 2, "items": ["apple", "pear"]}

    run_as_user(helm, "upgrade", "shop", CHART, *QUIET, "--set", "color=green,replicas=3", *here)
    assert get(run_as_user, namespace, "configmap", "shop-settings")["data"]["color"] == "green"
    assert get(run_as_user, namespace, "deployment", "shop")["spec"]["replicas"] == 3

    run_as_user(helm, "rollback", "shop", "1", *here)
    assert get(run_as_user, namespace, "deployment", "shop")["spec"]["replicas"] == 2
    assert get(run_as_user, namespace, "basket", "shop")["spec"]["size"] == 2

    history = json.loads(run_as_user(helm, "history", "shop", *here, "-o", "json").stdout)
    assert [(entry["revision"], entry["status"]) for entry in history] == [
        (1, "superseded"),
        (2, "superseded"),
        (3, "deployed"),
    ]
    listed = json.loads(run_as_user(helm, "list", *here, "-o", "json").stdout)
    assert [(release["name"], release["revision"]) for release in listed] == [("shop", "3")]
    assert "STATUS: deployed" in run_as_user(helm, "status", "shop", *here).stdout
    assert "kind: Basket" in run_as_user(helm, "get", "manifest", "shop", *here).stdout
    assert json.loads(run_as_user(helm, "get", "values", "shop", *here, "-o", "json").stdout) == {"jobs": False}

    run_as_user(helm, "uninstall", "shop", *here)
    for kind in ("deployments", "services", "baskets", "secrets"):
        assert get(run_as_user, namespace, kind)["items"] == [], kind
    assert json.loads(run_as_user(helm, "list", *here, "-o", "json").stdout) == []


def test_server_dry_run_renders_but_stores_nothing(run_as_user: Run, namespace: str, helm: pathlib.Path) -> None:
    run_as_user("kubectl", "apply", "--server-side", "--force-conflicts", "-f", CHART / "crds")  # a dry run does not
    run_as_user("kubectl", "wait", "--for=condition=Established", "-f", CHART / "crds")

    shown = run_as_user(helm, "install", "shop", CHART, *QUIET, "--dry-run=server", "-n", namespace).stdout

    assert "kind: Deployment" in shown
    assert get(run_as_user, namespace, "deployments")["items"] == []
    assert get(run_as_user, namespace, "secrets")["items"] == []


def test_rejected_upgrade_is_rolled_back(run_as_user: Run, namespace: str, helm: pathlib.Path) -> None:
    here = ("-n", namespace)
    run_as_user(helm, "install", "shop", CHART, *QUIET, *here)

    rejected = run_as_user(
        helm,
        "upgrade",
        "shop",
        CHART,
        *QUIET,
        "--set",
        "color=red,replicas=100",
        "--atomic",
        "--timeout=2s",
        *here,
        code=1,
    )

    assert "should be less than or equal to 99" in rejected.stderr
    assert get(run_as_user, namespace, "configmap", "shop-settings")["data"]["color"] == "blue"


def test_existing_objects_are_adopted_only_by_their_release(
    run_as_user: Run, namespace: str, helm: pathlib.Path
) -> None:
    here = ("-n", namespace)
    run_as_user("kubectl", "create", "configmap", "shop-settings", "--from-literal=a=b", *here)

    rejected = run_as_user(helm, "install", "shop", CHART, *QUIET, *here, code=1)

    assert "invalid ownership metadata" in rejected.stderr
    run_as_user(helm, "install", "shop", CHART, *QUIET, "--take-ownership", *here)
    assert get(run_as_user, namespace, "configmap", "shop-settings")["data"]["color"] == "blue"


def test_a_rendered_chart_is_applied_by_kubectl(run_as_user: Run, namespace: str, helm: pathlib.Path) -> None:
    rendered = run_as_user(helm, "template", "shop", CHART, *QUIET, "--include-crds", "-n", namespace).stdout
    crds, rest = (
        run_as_user("kubectl", "apply", "-n", namespace, "-f", "-", stdin=rendered, code=None) for _ in range(2)
    )
    assert rest.returncode == 0, crds.stderr + rest.stderr

    assert "deployment.apps/shop unchanged" in rest.stdout
    run_as_user("kubectl", "wait", "--for=condition=Established", "crd/baskets.shop.hanse.test", "--timeout=50s")
    assert get(run_as_user, namespace, "basket", "shop")["spec"]["size"] == 2
    run_as_user("kubectl", "apply", "--server-side", "--force-conflicts", "-n", namespace, "-f", "-", stdin=rendered)
    assert run_as_user("kubectl", "diff", "-n", namespace, "-f", "-", stdin=rendered).stdout == ""
