"""The benchmark control plane: one etcd on tmpfs and one API server process."""

import base64
import contextlib
import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.ports import free_port

ADMIN, USER = "bench-administrator", "bench-user"
"""Bearer tokens for one run on loopback. The load runs as the user, who is authorized through RBAC."""
OBJECT_BYTES = 2048
NAMESPACE = "team"
_MEMORY_DISK = "/dev/shm"
_ROLE = {
    "kind": "ClusterRole",
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "metadata": {"name": "bench"},
    "rules": [{"apiGroups": [""], "resources": ["configmaps", "pods"], "verbs": ["*"]}],
}
_BINDING = {
    "kind": "ClusterRoleBinding",
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "metadata": {"name": "bench"},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "bench"},
    "subjects": [{"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": "benchers"}],
}


@dataclass(frozen=True, slots=True)
class Server:
    """A running apiserver."""

    pid: int
    port: int
    directory: Path
    seconds_to_ready: float
    """From the process's start to the first 200 of /readyz."""

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    @property
    def certificate(self) -> str:
        return str(self.directory / "apiserver.crt")

    @property
    def kubeconfig(self) -> Mapping[str, Any]:
        """The content of the administrator's kubeconfig."""
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "bench",
            "clusters": [{"name": "bench", "cluster": {"server": self.url, "certificate-authority": self.certificate}}],
            "users": [{"name": "bench", "user": {"token": ADMIN}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
        }

    def call(self, method: str, path: str, body: Any = None, token: str = ADMIN) -> Any:
        """Send a request and return the decoded response. Raises HTTPError for any status but 2xx."""
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=_trusting(self.directory), timeout=30) as response:
            return json.load(response)

    @contextlib.contextmanager
    def connection(self) -> Iterator[Callable[[str], Any]]:
        """Yield a function that GETs and decodes paths over a single connection."""
        link = http.client.HTTPSConnection("127.0.0.1", self.port, context=_trusting(self.directory), timeout=30)

        def get(path: str) -> Any:
            link.request("GET", path, headers={"Authorization": f"Bearer {ADMIN}"})
            response = link.getresponse()
            body = json.load(response)
            if response.status != 200:
                raise SystemExit(f"{path}: {body}")
            return body

        with contextlib.closing(link):
            yield get


def config_map(name: str, at: int) -> dict[str, Any]:
    """Return a ConfigMap of OBJECT_BYTES as JSON. Every other one is labelled `half=even`."""
    labels = {"app": "bench", "half": "even" if at % 2 == 0 else "odd"}
    obj: dict[str, Any] = {
        "kind": "ConfigMap",
        "apiVersion": "v1",
        "metadata": {
            "name": name,
            "namespace": NAMESPACE,
            "uid": f"00000000-0000-4000-8000-{at:012d}",
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": labels,
        },
        "data": {"text": ""},
    }
    obj["data"]["text"] = "x" * (OBJECT_BYTES - len(json.dumps(obj, separators=(",", ":"))))
    return obj


def pod(name: str) -> dict[str, Any]:
    """Return the manifest of a Pod with two containers, OBJECT_BYTES long."""
    container = {
        "image": "hanse.local/web:1",
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": f"SETTING_{at}", "value": "x" * 30} for at in range(8)],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/", "port": "http"}},
    }
    obj: dict[str, Any] = {
        "kind": "Pod",
        "apiVersion": "v1",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"app": "bench"}, "annotations": {"text": ""}},
        "spec": {"containers": [{"name": "first", **container}, {"name": "second", **container}]},
    }
    obj["metadata"]["annotations"]["text"] = "x" * max(0, OBJECT_BYTES - len(json.dumps(obj, separators=(",", ":"))))
    return obj


@contextlib.contextmanager
def etcd(identity: Path | None = None) -> Iterator[str]:
    """
    Run etcd and yield its client URL.

    Args:
        identity: A directory with ca.crt, server.crt and server.key, which enables mutual TLS.
    """
    program = shutil.which("etcd", path=os.environ.get("HANSE_ETCD_BIN", "") or "/opt/hanse/current/bin")
    if program is None:
        raise SystemExit("etcd not found; set HANSE_ETCD_BIN to its directory (`make integration` unpacks one)")
    url = f"{'http' if identity is None else 'https'}://127.0.0.1:{free_port()}"
    peer, metrics = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    with TemporaryDirectory(prefix="hanse-bench-", dir=_MEMORY_DISK) as directory:
        argv = [
            program, f"--data-dir={directory}/data", f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}",
            f"--listen-metrics-urls={metrics}", "--log-level=error", "--quota-backend-bytes=4294967296",
        ]  # fmt: skip
        if identity is not None:
            argv += [
                f"--trusted-ca-file={identity / 'ca.crt'}", "--client-cert-auth",
                f"--cert-file={identity / 'server.crt'}", f"--key-file={identity / 'server.key'}",
            ]  # fmt: skip
        with open(f"{directory}/log", "wb") as log, running(argv, log):
            _wait(lambda: json.load(urllib.request.urlopen(f"{metrics}/health", timeout=1))["health"] == "true", "etcd")
            yield url


def seed(etcd_url: str, first: int, last: int) -> None:
    """Write objects first to last-1 directly to etcd, which is much faster than creating them."""
    names = [f"object-{at:06d}" for at in range(first, last)]
    put(
        etcd_url,
        {f"/registry/configmaps/{NAMESPACE}/{name}": config_map(name, at) for at, name in enumerate(names, first)},
    )


def put(etcd_url: str, objects: Mapping[str, Any]) -> None:
    """Write objects to etcd by key, bypassing the API server."""
    keys = list(objects)
    for start in range(0, len(keys), 100):
        puts = [
            {
                "requestPut": {
                    "key": _base64(key.encode()),
                    "value": _base64(json.dumps(objects[key], separators=(",", ":")).encode()),
                }
            }
            for key in keys[start : start + 100]
        ]
        body = json.dumps({"success": puts}).encode()
        with urllib.request.urlopen(urllib.request.Request(f"{etcd_url}/v3/kv/txn", body), timeout=30) as response:
            response.read()


@contextlib.contextmanager
def apiserver(etcd_url: str, profile: Path | None = None, module: str = "cluster.apiserver") -> Iterator[Server]:
    """Run an API server process and wait until it is ready. With `profile`, write cProfile data there on exit."""
    with TemporaryDirectory(prefix="hanse-bench-") as name:
        directory = Path(name)
        tokens = directory / "tokens.csv"
        tokens.write_text(f'{ADMIN},admin,1,"system:masters"\n{USER},bench,2,"benchers"\n')
        port = free_port()
        profiled = ["-m", "cProfile", "-o", str(profile)] if profile else []
        argv = [
            sys.executable, *profiled, "-m", module, f"--etcd-servers={etcd_url}",
            f"--secure-port={port}", "--bind-address=127.0.0.1", f"--cert-dir={directory}",
            f"--token-auth-file={tokens}", "--authorization-mode=Node,RBAC", "--endpoint-reconciler-type=none",
            "--workers=1",
        ]  # fmt: skip
        began = time.monotonic()
        with (directory / "log").open("wb") as log, running(argv, log) as process:
            server = Server(process.pid, port, directory, 0.0)
            _wait(lambda: _is_ready(server), "the apiserver", pause=0.01)
            server = Server(process.pid, port, directory, time.monotonic() - began)
            for path, body in _PREPARED.items():
                with contextlib.suppress(urllib.error.HTTPError):  # created by an earlier server on this etcd
                    server.call("POST", path, body)
            yield server


_PREPARED: Mapping[str, Any] = {
    "/apis/rbac.authorization.k8s.io/v1/clusterroles": _ROLE,
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings": _BINDING,
    "/api/v1/namespaces": {"kind": "Namespace", "apiVersion": "v1", "metadata": {"name": NAMESPACE}},
    f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts": {
        "kind": "ServiceAccount",
        "apiVersion": "v1",
        "metadata": {"name": "default"},
    },
}


def _is_ready(server: Server) -> bool:
    request = urllib.request.Request(f"{server.url}/readyz", headers={"Authorization": f"Bearer {ADMIN}"})
    with urllib.request.urlopen(request, context=_trusting(server.directory), timeout=1) as response:
        return bool(response.read() == b"ok")


def _trusting(directory: Path) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=str(directory / "apiserver.crt"))


def _wait(check: Any, what: str, pause: float = 0.05) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if check():
                return
        except (OSError, ssl.SSLError):
            pass  # not yet
        time.sleep(pause)
    raise SystemExit(f"{what} was not ready within 60 s")


@contextlib.contextmanager
def running(argv: list[str], log: Any) -> Iterator["subprocess.Popen[bytes]"]:
    process = subprocess.Popen(argv, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
