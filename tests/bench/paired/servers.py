"""Starts Hanse's API server or kube-apiserver with the same flags, each on its own etcd."""

import contextlib
import json
import os
import shutil
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import psutil

from cluster.single_process.identity import ensure_identity
from cluster.single_process.users import issue_user
from tests.bench.control_plane import ADMIN, etcd
from tests.ports import free_port
from tests.waiting import eventually

UPSTREAM = "HANSE_UPSTREAM_APISERVER"
"""The environment variable with the path of kube-apiserver. By default it is looked up on the PATH."""
_AUDIT = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata"}],
}


@dataclass(frozen=True)
class Server:
    port: int
    pid: int
    pki: Path

    def context(self, user: str = "", *groups: str) -> ssl.SSLContext:
        """Return a client's TLS context, with a certificate if `user` is given."""
        context = ssl.create_default_context(cafile=self.pki / "ca.crt")
        if user:
            issued = issue_user(self.pki, "", user, groups, "")
            context.load_cert_chain(issued.certificate_file, issued.key_file)
        return context

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request as an administrator. Raises HTTPError."""
        headers = {"Authorization": f"Bearer {ADMIN}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://127.0.0.1:{self.port}{path}", data, headers, method=method)
        with urllib.request.urlopen(request, context=self.context(), timeout=60) as response:
            answer = response.read()
        return json.loads(answer) if answer.startswith(b"{") else answer

    def _processes(self) -> list[psutil.Process]:
        return [parent := psutil.Process(self.pid), *parent.children()]

    def cpu_seconds(self) -> float:
        return sum(sum(process.cpu_times()[:2]) for process in self._processes())

    def resident_mebibytes(self) -> float:
        return sum(process.memory_info().rss for process in self._processes()) / 2**20


def hanse(*python_flags: str) -> list[str]:
    return [sys.executable, *python_flags, "-m", "cluster.apiserver"]


def upstream() -> list[str] | None:
    program = os.environ.get(UPSTREAM) or shutil.which("kube-apiserver")
    return [program] if program else None


@contextlib.contextmanager
def running(command: list[str], *, audit: bool = False) -> Iterator[Server]:
    with TemporaryDirectory(prefix="hanse-bench-") as name, etcd() as url:
        folder, port = Path(name), free_port()
        identity = ensure_identity(folder, addresses=("127.0.0.1",), service_address="10.96.0.1")
        pki = folder / "pki"
        (folder / "admin.csv").write_text(f'{ADMIN},admin,1,"system:masters"\n')
        (folder / "audit.json").write_text(json.dumps(_AUDIT))
        flags = [
            f"--etcd-servers={url}", f"--secure-port={port}", "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/12",
            f"--tls-cert-file={identity.certificate}", f"--tls-private-key-file={identity.key}",
            f"--client-ca-file={pki / 'ca.crt'}", f"--token-auth-file={folder / 'admin.csv'}",
            "--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={pki / 'sa.pub'}", f"--service-account-signing-key-file={pki / 'sa.key'}",
        ]  # fmt: skip
        if audit:
            flags += [f"--audit-policy-file={folder / 'audit.json'}", f"--audit-log-path={folder / 'audit.log'}"]
        with (
            (folder / "log").open("wb") as log,
            subprocess.Popen([*command, *flags], stdout=log, stderr=log) as process,
        ):
            try:
                server = Server(port, process.pid, pki)
                eventually(lambda: _is_ready(server, process, folder / "log"), "the API server", 180)
                yield server
            finally:
                process.terminate()


def _is_ready(server: Server, process: "subprocess.Popen[bytes]", log: Path) -> bool:
    if process.poll() is not None:
        raise SystemExit(f"the API server exited: {log.read_text(errors='replace')[-2000:]}")
    try:
        return bool(server.call("GET", "/readyz") == b"ok")
    except OSError:
        return False
