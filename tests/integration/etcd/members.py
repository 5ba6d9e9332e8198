"""Real etcd members without TLS."""

import json
import pathlib
import subprocess
import time

from tests.integration.conftest import etcd_program
from tests.ports import free_ports
from tests.waiting import TIMEOUT


class Members:
    """An etcd cluster whose members can be restarted with different binaries."""

    def __init__(self, folder: pathlib.Path, count: int) -> None:
        self.folder = folder
        self.tools = pathlib.Path(etcd_program()).parent
        ports = free_ports(2 * count)
        self.urls = [f"http://127.0.0.1:{port}" for port in ports[:count]]
        self._peers = [f"http://127.0.0.1:{port}" for port in ports[count:]]
        self._running: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def cluster(self) -> str:
        return ",".join(f"m{number}={url}" for number, url in enumerate(self._peers))

    def peer(self, number: int) -> str:
        return self._peers[number]

    def run(self, number: int, program: str) -> subprocess.Popen[bytes]:
        """Restart a member with the given binary."""
        self.stop(number)
        url, peer = self.urls[number], self._peers[number]
        argv = [
            program, f"--name=m{number}", f"--data-dir={self.folder / f'm{number}'}", f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}", f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={self.cluster}", "--log-level=error",
        ]  # fmt: skip
        with (self.folder / f"m{number}.log").open("ab") as log:
            self._running[number] = subprocess.Popen(argv, stdout=log, stderr=log)
        return self._running[number]

    def stop(self, number: int) -> None:
        if (process := self._running.pop(number, None)) is not None:
            process.kill()
            process.wait()

    def ctl(self, number: int, *arguments: str, seconds: float = TIMEOUT) -> str:
        timeout = f"--command-timeout={seconds}s"
        argv = [str(self.tools / "etcdctl"), f"--endpoints={self.urls[number]}", timeout, *arguments]
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout

    def wait_healthy(self, *numbers: int) -> None:
        deadline = time.monotonic() + TIMEOUT
        for number in numbers:
            while True:
                try:
                    self.ctl(number, "endpoint", "health", seconds=2)
                    break
                except subprocess.CalledProcessError:
                    assert time.monotonic() < deadline, (self.folder / f"m{number}.log").read_text()[-2000:]
                    time.sleep(0.1)

    def cluster_version(self) -> str:
        """Return the cluster version: the lowest version of any member, as determined by the leader."""
        message = subprocess.run(["curl", "-s", f"{self.urls[0]}/version"], capture_output=True, text=True, check=True)
        return str(json.loads(message.stdout)["etcdcluster"])

    def end(self) -> None:
        for number in list(self._running):
            self.stop(number)
