"""The commands, the lock and the health checks of this host."""

import asyncio
import fcntl
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, TextIO

import aiohttp

from cluster import settings
from cluster.host_maintenance.configuration import Configuration
from cluster.maintenance.packages.model import Output
from cluster.net.server_verification import verifying_context
from cluster.process.systemd import FAILING
from cluster.snapshots.programs import EtcdPrograms

_UNITS = {
    "control_plane": ("kube-apiserver", "kube-controller-manager", "kube-scheduler"),
    "node": ("containerd", "kubelet", "kube-proxy", "cluster-dns"),
    "ingress": ("cluster-ingress", "ingress-haproxy"),
}


class _Output(NamedTuple):
    exit_code: int
    stdout: str
    stderr: str


class Machine:
    def __init__(self, config: Configuration, lock: Path) -> None:
        self._config, self._lock_path = config, lock
        self._lock: TextIO | None = None

    async def run(self, argv: Sequence[str], *, once: bool = False) -> Output:
        """Run a command. `once` makes no difference, because no connection can be lost. Raises OSError."""
        pipe = subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*argv, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe)
        stdout, stderr = await process.communicate()
        return _Output(await process.wait(), stdout.decode(errors="replace"), stderr.decode(errors="replace"))

    async def etcdctl(self, *arguments: str) -> Output:
        return await self.run(EtcdPrograms(endpoint=",".join(self._config.etcd_servers)).etcdctl(*arguments))

    def boot_id(self) -> str:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    def try_lock(self) -> bool:
        """Take or keep the lock that `provision` takes before it changes the host. Return False if another has it."""
        if self._lock is None:
            self._lock = self._lock_path.open("a")
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                self.unlock()
                return False
            self._lock_path.write_text("the maintenance window")
        return True

    def unlock(self) -> None:
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    async def fault(self) -> str:
        """Return what is wrong with the host's services. Masters and etcd hosts also check all of their peers."""
        for unit in (unit for role in self._config.roles for unit in _UNITS.get(role, ())):
            shown = await self.run(["systemctl", "show", "--property=ActiveState,StatusText", unit])
            state = dict(line.partition("=")[::2] for line in shown.stdout.splitlines())
            if state.get("ActiveState") != "active":
                return f"{unit} is not running"
            if state.get("StatusText", "").startswith(FAILING):
                return f"{unit} is {state['StatusText']}"
        if self._config.is_control_plane and (await self.etcdctl("endpoint", "health", "--cluster")).exit_code:
            return "not all etcd members are healthy"
        return await self._api_server_fault() if "control_plane" in self._config.roles else ""

    async def _api_server_fault(self) -> str:
        pki = Path(settings.PKI_DIR)
        tls = verifying_context(cafile=pki / "ca.crt")
        tls.load_cert_chain(pki / "controller-manager.crt", pki / "controller-manager.key")
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=5)) as session:
            for server in self._config.api_servers:
                try:
                    async with session.get(f"{server}/readyz", ssl=tls, allow_redirects=False) as response:
                        response.raise_for_status()
                except (aiohttp.ClientError, TimeoutError) as error:
                    return f"the API server {server} is not ready: {str(error) or 'no response'}"
        return ""
