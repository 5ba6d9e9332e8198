"""Runs the federation API server as a subprocess, and kubectl against it."""

import contextlib
import dataclasses
import pathlib
import subprocess
import sys
from collections.abc import Iterator

from tests.integration.control_plane_processes import KUBECONFIG, ROOT, TOKEN, process, wait_ready
from tests.kubectl import KUBECTL
from tests.ports import free_ports
from tests.waiting import TIMEOUT


@dataclasses.dataclass(frozen=True, slots=True)
class Endpoint:
    """A running API server."""

    home: pathlib.Path
    url: str
    kubeconfig: pathlib.Path

    def kubectl(self, *arguments: str, stdin: str = "", **environment: str) -> "subprocess.CompletedProcess[str]":
        assert KUBECTL is not None
        return subprocess.run(
            [KUBECTL, *arguments],
            env={"HOME": str(self.home), "KUBECONFIG": str(self.kubeconfig), **environment},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT + 5,
            check=False,
            cwd=ROOT,
        )

    def did(self, *arguments: str, stdin: str = "") -> str:
        """Run kubectl, require success and return its output."""
        done = self.kubectl(*arguments, stdin=stdin)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout


@contextlib.contextmanager
def federation_apiserver(home: pathlib.Path, *flags: str, port: int = 0) -> Iterator[Endpoint]:
    """Run an API server with a file store for the duration of the block. A `port` of 0 picks a free one."""
    home.mkdir(parents=True, exist_ok=True)
    port = port or free_ports(1)[0]
    (home / "tokens.csv").write_text(f'{TOKEN},admin,1,"system:masters"\n')
    config = home / "kubeconfig"
    config.write_text(KUBECONFIG.format(port=port, ca=home / "certs" / "apiserver.crt", token=TOKEN))
    with process(
        home / "apiserver.log",
        sys.executable,
        "-m",
        "federation.apiserver",
        f"--etcd-servers=embedded://{home}/store.db",
        f"--secure-port={port}",
        "--bind-address=127.0.0.1",
        f"--cert-dir={home}/certs",
        f"--token-auth-file={home}/tokens.csv",
        "--authorization-mode=RBAC",
        *flags,
    ) as running:
        wait_ready(home, port, running)
        yield Endpoint(home, f"https://127.0.0.1:{port}", config)
