"""
A pytest plugin that provides a control plane for your tests. It is enabled when Hanse is installed.

    def test_it(hanse_control_plane):
        client = connect(hanse_control_plane.kubeconfig)

`hanse_control_plane` is shared by the test session; `fresh_hanse_control_plane` is an empty one for a single test. Both
run `python -m cluster` with an in-memory store in a child process that exits with the tests. Set `hanse_nodes = 2` in
pytest's ini file, or pass `--hanse-nodes=2`, to add simulated Nodes on which Pods are scheduled and reported as
Running. Without pytest, use `with control_plane() as plane:`. docs/testing/pytest-plugin.md lists the other settings.
"""

import base64
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from cluster.api import versions
from cluster.waiting import Wait

if TYPE_CHECKING:
    from cluster.single_process.users import User

START_SECONDS = 180.0
"""The startup timeout in seconds. Startup normally takes about two seconds, but much longer on a busy CI runner."""
STOP_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A running control plane and its administrator credentials."""

    kubeconfig: Path
    url: str
    """https://127.0.0.1:PORT"""
    ca_file: Path
    """PEM of the CA that signed the server's certificate."""
    token: str = field(repr=False)
    """Bearer token of a user in the group system:masters."""
    _pki: Path | None = field(default=None, repr=False)

    def user(
        self,
        name: str,
        *,
        groups: Sequence[str] = (),
        cluster_role: str = "",
        rules: Sequence[Mapping[str, Any]] = (),
        namespace: str = "",
    ) -> "User":
        """
        Issue a client certificate and a kubeconfig for a user. Raises ValueError if a permission cannot be granted.

        Args:
            cluster_role: The name of an existing ClusterRole to grant, such as `view`.
            rules: RBAC policy rules to grant.
            namespace: The namespace in which both apply; all namespaces if empty.
        """
        from cluster.single_process.users import grant, issue_user

        if self._pki is None:
            raise ValueError("only a control plane that control_plane() started can issue users")
        user = issue_user(self._pki, self.url, name, groups, namespace)
        grant(self.url, self.ca_file, self.token, name, cluster_role, rules, namespace)
        return user


class StartError(Exception):
    """The control plane did not start. The message ends with its log output."""


class EndedError(Exception):
    """The control plane exited while it was in use. The message ends with its log output."""


@contextlib.contextmanager
def control_plane(
    *,
    hollow_nodes: int = 0,
    job_seconds: float | str = 1,
    crds: Sequence[str | os.PathLike[str]] = (),
    controllers: str = "*",
    scheduler: bool = True,
    apiserver_flags: Sequence[str] = (),
    kubernetes_version: str = versions.DEFAULT,
) -> Iterator[ControlPlane]:
    """
    Run an empty control plane for the duration of the block. Raises StartError or EndedError.

    Args:
        job_seconds: How long the Pods of Jobs run on the hollow Nodes, or "forever".
        crds: Files and directories with CustomResourceDefinitions to install.
        controllers: As the controller manager's --controllers, e.g. "*,-deployment". Empty for none.
        apiserver_flags: More flags for the API server, e.g. "--enable-admission-plugins=AlwaysPullImages".
        kubernetes_version: The minor version to serve, e.g. "1.37".
    """
    if isinstance(crds, str | os.PathLike) or isinstance(apiserver_flags, str):
        raise TypeError("crds and apiserver_flags must be lists")
    with tempfile.TemporaryDirectory(prefix="hanse-test-") as folder, contextlib.ExitStack() as stack:
        kubeconfig, log = Path(folder, "kubeconfig"), Path(folder, "log")
        process = subprocess.Popen(
            [
                # -P: the test directory may contain its own `cluster` package.
                sys.executable,
                "-P",
                "-m",
                "cluster",
                "--secure-port=0",
                "--stop-on-eof",
                f"--kubeconfig-out={kubeconfig}",
                f"--kubernetes-version={kubernetes_version}",
                f"--hollow-nodes={hollow_nodes}",
                f"--hollow-job-seconds={job_seconds}",
                f"--controllers={controllers}",
                *([] if scheduler else ["--no-scheduler"]),
                *(f"--crds={os.fspath(path)}" for path in crds),
                *(f"--apiserver-flag={flag}" for flag in apiserver_flags),
            ],
            env={**os.environ, "TMPDIR": folder},  # so that the keys are deleted even if it is killed
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=stack.enter_context(log.open("wb")),
        )
        try:
            _wait_ready(process, kubeconfig, log)
            for flag in re.findall(r"^flag (\S+) has no effect", log.read_text(errors="replace"), re.MULTILINE):
                warnings.warn(f"the API server ignores the flag {flag}", stacklevel=3)
            yield _from_kubeconfig(kubeconfig)
            if process.poll() is not None:
                raise EndedError(f"the control plane exited with code {process.returncode}: {_log_tail(log)}")
        finally:
            _stop(process)


def _wait_ready(process: "subprocess.Popen[bytes]", kubeconfig: Path, log: Path) -> None:
    """Wait for the kubeconfig, which is written atomically once all components are ready."""
    wait = Wait(START_SECONDS, 0.01)
    while not kubeconfig.exists():
        ended = process.poll() is not None
        if ended or not wait.pause_blocking():
            outcome = (
                f"exited with code {process.returncode}" if ended else f"was not ready within {START_SECONDS:.0f} s"
            )
            raise StartError(f"the control plane {outcome}: {_log_tail(log)}")


def _log_tail(log: Path) -> str:
    return log.read_text(errors="replace")[-2000:]


def _from_kubeconfig(kubeconfig: Path) -> ControlPlane:
    config = json.loads(kubeconfig.read_bytes())  # `python -m cluster` writes JSON
    server, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    ca_file = kubeconfig.with_name("ca.crt")
    ca_file.write_bytes(base64.b64decode(server["certificate-authority-data"]))
    return ControlPlane(
        kubeconfig, server["server"], ca_file, user["token"], next(kubeconfig.parent.glob("hanse-*/pki"), None)
    )


def _stop(process: "subprocess.Popen[bytes]") -> None:
    process.terminate()
    try:
        process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
    if process.stdin is not None:
        process.stdin.close()


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "number of simulated Nodes in the hanse_control_plane and fresh_hanse_control_plane fixtures"
    parser.addini("hanse_nodes", text, default="0")
    parser.getgroup("hanse").addoption("--hanse-nodes", type=int, default=None, help=text)
    text = f"Kubernetes version that the control plane serves: {' or '.join(versions.SUPPORTED)}"
    parser.addini("hanse_kubernetes_version", text, default=versions.DEFAULT)
    parser.getgroup("hanse").addoption("--hanse-kubernetes-version", default=None, help=text)
    parser.addini("hanse_job_seconds", "seconds that the Pods of Jobs run, or 'forever'", default="1")
    parser.addini("hanse_crds", "files and directories with CRDs to install", type="paths", default=[])
    parser.addini("hanse_controllers", "controllers to run, e.g. *,-deployment; empty for none", default="*")
    parser.addini("hanse_scheduler", "whether to schedule Pods", type="bool", default=True)
    parser.addini("hanse_apiserver_flags", "more flags for the API server", type="args", default=[])


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "hanse(**settings): arguments of control_plane() for fresh_hanse_control_plane")


def _settings(config: pytest.Config) -> dict[str, Any]:
    names = ("job_seconds", "crds", "controllers", "scheduler", "apiserver_flags")
    version = config.getoption("--hanse-kubernetes-version") or config.getini("hanse_kubernetes_version")
    return {
        "hollow_nodes": _nodes(config),
        "kubernetes_version": version,
        **{name: config.getini(f"hanse_{name}") for name in names},
    }


def _nodes(config: pytest.Config) -> int:
    option = config.getoption("--hanse-nodes")
    text = config.getini("hanse_nodes") if option is None else str(option)
    if not text.isdecimal():
        raise pytest.UsageError(f"hanse_nodes is {text!r}; expected a number of nodes")
    return int(text)


@pytest.fixture(scope="session")
def hanse_control_plane(pytestconfig: pytest.Config) -> Iterator[ControlPlane]:
    """A control plane that all tests share."""
    with control_plane(**_settings(pytestconfig)) as plane:
        yield plane


@pytest.fixture
def fresh_hanse_control_plane(request: pytest.FixtureRequest) -> Iterator[ControlPlane]:
    """An empty control plane for this test only. The `hanse` marker overrides the ini file's settings."""
    settings = _settings(request.config)
    for marker in reversed(list(request.node.iter_markers("hanse"))):
        settings |= marker.kwargs
    with control_plane(**settings) as plane:
        yield plane
