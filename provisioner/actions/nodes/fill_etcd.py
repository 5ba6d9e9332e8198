"""
Create the data of a single etcd member from a federation's keys. Each line of the standard input is a JSON object.

This script runs on the host and needs only the standard library of Python 3.9. etcd listens only on sockets in a
private directory. The revision is raised first, so that no object's resourceVersion decreases.

The argument is a JSON object with `programs`, `data`, `name`, `peer_url`, `token`, `bump`, `quota` and `keys`.
"""

import contextlib
import http.client
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

MARK = ".hanse-filled"
"""In the member's directory. Only data that has it is replaced."""
START_TIMEOUT = 120  # seconds


class Gateway(http.client.HTTPConnection):
    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect("client:0")

    def call(self, path: str, request: "dict[str, Any]") -> Any:
        self.request("POST", f"/v3/{path}", json.dumps(request))
        response = self.getresponse()
        content = json.loads(response.read())
        if response.status != 200:
            raise SystemExit(f"etcd rejected {path}: {content.get('message')}")
        return content


@contextlib.contextmanager
def serving(folder: str, job: "dict[str, Any]") -> "Iterator[Gateway]":
    argv = [f"{job['programs']}/etcd", f"--data-dir={folder}", "--unsafe-no-fsync", "--log-level=error"]
    argv += ["--listen-client-urls=unix://client:0", "--advertise-client-urls=unix://client:0"]
    argv += ["--listen-peer-urls=unix://peer:0", "--max-request-bytes=3145728", f"--quota-backend-bytes={job['quota']}"]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as readiness:
        readiness.bind(f"{folder}.ready")
        readiness.settimeout(START_TIMEOUT)
        environment = {**os.environ, "NOTIFY_SOCKET": os.path.abspath(f"{folder}.ready")}
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL, env=environment) as etcd:
            try:
                readiness.recv(64)
                with contextlib.closing(Gateway("etcd")) as gateway:
                    yield gateway
            finally:
                etcd.terminate()


def fill(job: "dict[str, Any]") -> None:
    with serving("empty", job) as etcd:
        etcd.call("kv/put", {"key": "AA=="})  # the revision of a store without history cannot be raised
        etcd.call("kv/deleterange", {"key": "AA=="})
    argv = [f"{job['programs']}/etcdutl", "snapshot", "restore", "empty/member/snap/db", "--skip-hash-check"]
    argv += ["--data-dir=full", f"--name={job['name']}", f"--initial-cluster={job['name']}={job['peer_url']}"]
    argv += [f"--initial-advertise-peer-urls={job['peer_url']}", f"--initial-cluster-token={job['token']}"]
    subprocess.run([*argv, f"--bump-revision={job['bump']}", "--mark-compacted"], check=True)
    with serving("full", job) as etcd:
        for line in sys.stdin:
            request = json.loads(line)
            etcd.call("kv/put" if "key" in request else "lease/grant", request)
        count = int(etcd.call("kv/range", {"key": "AA==", "range_end": "AA==", "count_only": True}).get("count", 0))
    if count != job["keys"]:
        raise SystemExit(f"etcd has {count} of {job['keys']} keys")


def main() -> None:
    job = json.loads(sys.argv[1])
    member, work = f"{job['data']}/member", f"{job['data']}/filling"
    if os.path.exists(member) and not os.path.exists(f"{member}/{MARK}"):
        raise SystemExit(f"{job['data']} contains the data of another etcd")
    os.umask(0o077)
    shutil.rmtree(work, ignore_errors=True)
    os.makedirs(work)
    os.chdir(work)
    try:
        fill(job)
        os.mknod(f"full/member/{MARK}")
        shutil.rmtree(member, ignore_errors=True)
        subprocess.run(["sync", "-f", "full"], check=True)  # etcd has synced nothing
        os.rename("full/member", member)
        subprocess.run(["sync", job["data"]], check=True)
    finally:
        shutil.rmtree(work)


if __name__ == "__main__":
    main()
