"""One control plane shared by all third-party client tests, which are isolated by namespace."""

import os
import pathlib
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator

import pytest

from tests.integration.control_plane_processes import ControlPlane, running

Run = Callable[..., "subprocess.CompletedProcess[str]"]


@pytest.fixture(scope="package")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with running(tmp_path_factory.mktemp("plane"), "controller_manager") as served:
        yield served


@pytest.fixture(scope="package")
def run_as_user(plane: ControlPlane, tmp_path_factory: pytest.TempPathFactory) -> Run:
    """Return a function that runs a command with the cluster's kubeconfig and checks its exit code."""
    home = tmp_path_factory.mktemp("home")
    path = f"{pathlib.Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"  # kubectl is in .venv
    environment = {"PATH": path, "HOME": str(home), "KUBECONFIG": str(plane.kubeconfig)}

    def run(*argv: str | pathlib.Path, stdin: str = "", code: int | None = 0) -> "subprocess.CompletedProcess[str]":
        done = subprocess.run(
            [str(part) for part in argv],
            env=environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        if code is not None and done.returncode != code:
            pytest.fail(f"{argv} ended with {done.returncode}: {done.stderr}{done.stdout}")
        return done

    return run


@pytest.fixture
def namespace(run_as_user: Run) -> Iterator[str]:
    name = f"guests-{uuid.uuid4().hex[:6]}"
    run_as_user("kubectl", "create", "namespace", name)
    yield name
    run_as_user("kubectl", "delete", "namespace", name, "--wait=false")
