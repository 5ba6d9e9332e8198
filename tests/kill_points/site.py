"""An operator's machine and one small cluster, with helpers to run commands and inspect the result."""

import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from provisioner.state import ClusterHome
from tests.kill_points.terminations import RunResult, Termination, run_until

ROOT = Path(__file__).parents[2]
SETTLING = 60.0  # seconds for a cluster to become healthy after a command
_LEFT_ON_HOSTS = r"""
find /opt/hanse /etc/kubernetes /etc/systemd/system /var/lib/hanse /etc/cni /etc/containerd -xdev \
  \( -name '*.partial' -o -name '*.part' -o -name '*.new' -o -name '*.tmp' -o -name '.ansible*' -o -name '.hanse*' \
  -o -name 'taking.db' -o -name 'restoring.db' -o -name '*.hanse-*' \) 2>/dev/null
find /var/lib/etcd -maxdepth 1 \( -name restoring -o -name '*.part' \) 2>/dev/null
find /root/.ansible /tmp /var/tmp -mindepth 1 -path '*ansible*' 2>/dev/null
flock -n /run/hanse-provision.lock true || echo /run/hanse-provision.lock is held
ps -eo args | grep -e 'ansible' -e 'hanse_agent' | grep -v grep
true
"""


@dataclass(frozen=True, slots=True)
class Site:
    """The cluster's home directory and name."""

    home: Path
    name: str

    @property
    def state(self) -> ClusterHome:
        return ClusterHome(self.home, self.name)

    @property
    def env(self) -> dict[str, str]:
        programs = Path(sys.executable).parent
        return {
            "HANSE_HOME": str(self.home),
            "KUBECONFIG": str(self.home / "merged-kubeconfig"),
            "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH")))),
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
        }

    def provision(self, *arguments: str, blow: Termination | None = None, trace: Path | None = None) -> RunResult:
        env = {**self.env, **({"PROVISION_FAILPOINT": f"trace={trace}"} if trace else {})}
        return run_until([sys.executable, "-m", "provisioner", *arguments], env, blow, self.home)

    def must(self, *arguments: str) -> RunResult:
        done = self.provision(*arguments)
        assert done.code == 0, f"provision {' '.join(arguments)} ended with {done.code}: {done.err}{done.out}"
        return done

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        argv = [str(Path(sys.executable).parent / "kubectl"), f"--kubeconfig={self.state.kubeconfig}", *arguments]
        done = subprocess.run(
            argv, input=stdin, capture_output=True, text=True, timeout=120, check=False, env={"HOME": str(self.home)}
        )
        assert done.returncode == 0, f"kubectl {' '.join(arguments)}: {done.stderr}"
        return done.stdout

    def objects(self, *arguments: str) -> list[dict[str, Any]]:
        return list(json.loads(self.kubectl("get", *arguments, "-o", "json"))["items"])

    def status(self) -> dict[str, Any]:
        done = self.provision("status", self.name, "--hosts", "--json")
        return dict(json.loads(done.out.splitlines()[-1])) if done.out else {"healthy": False, "why": done.err}

    def settled_status(self) -> dict[str, Any]:
        """Return the first healthy status, or the last one on timeout. Hosts may respond slowly on a busy machine."""
        deadline = time.monotonic() + SETTLING
        while not (status := self.status())["healthy"] and time.monotonic() < deadline:
            time.sleep(1)
        return status

    def on_host(self, address: str, script: str) -> str:
        home = self.state
        argv = ["ssh", "-i", str(home.ssh_key), f"-oUserKnownHostsFile={home.known_hosts}", "-oConnectTimeout=5"]
        done = subprocess.run(
            [*argv, f"root@{address}", "sh", "-s"],
            input=script,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, f"{address}: {done.stderr}"
        return done.stdout

    def left_on_hosts(self, status: dict[str, Any]) -> list[str]:
        return [
            f"{host['name']}: {line}"
            for host in status["hosts"]
            for line in self.on_host(host["address"], _LEFT_ON_HOSTS).splitlines()
        ]

    def left_here(self) -> list[str]:
        """Return the partial files, processes and directories left by finished runs."""
        folders = [self.state.path, self.home / "cache"]
        skipped = ("machines", "releases", "layers") if self.state.path.exists() else ("layers",)
        leftovers = [
            str(path.relative_to(self.home))
            for folder in folders
            if folder.exists()
            for path in _below(folder, skipped)
            if _is_half(path)
        ]
        return leftovers + [
            str(path) for path in Path("/dev/shm").glob("hanse-ansible-*") if self._is_from_finished_run(path)
        ]

    def _is_from_finished_run(self, folder: Path) -> bool:
        """Return whether an Ansible directory belongs to a finished run on this cluster, not to another cluster."""
        hosts = folder / "hosts.json"
        try:
            is_this_cluster = f'"{self.name}-1"' in hosts.read_text()
        except OSError:
            return False
        return is_this_cluster and not Path("/proc", folder.name.split("-")[2]).exists()

    def members(self, status: dict[str, Any]) -> list[tuple[str, bool]]:
        """Return each etcd member's name and whether it is a learner."""
        host = next(host for host in status["hosts"] if "etcd" in host["roles"])
        pki = "/etc/kubernetes/pki/etcd"
        message = self.on_host(
            host["address"],
            f"/opt/hanse/current/bin/etcdctl --endpoints=https://127.0.0.1:2379 --cacert={pki}/ca.crt "
            f"--cert={pki}/healthcheck-client.crt --key={pki}/healthcheck-client.key member list -w json",
        )
        return sorted(
            (member.get("name", ""), member.get("isLearner", False)) for member in json.loads(message)["members"]
        )


def _below(folder: Path, skipped: tuple[str, ...]) -> list[Path]:
    paths = []
    for path in folder.iterdir():
        if path.name in skipped or path.name.startswith("machine-"):
            continue
        paths.append(path)
        if path.is_dir() and not path.is_symlink() and folder.name != "unpacked":  # releases have hidden files
            paths += _below(path, skipped)
    return paths


def _is_half(path: Path) -> bool:
    endings = (".part", ".partial", ".new", ".tmp")
    begun = path.name.startswith(".") or path.name.startswith("building-")
    if path.name == "changing.json":
        record = json.loads(path.read_text())
        return bool(record.get("runs") or record.keys() - {"format", "hanse", "runs"})
    return path.name.endswith(endings) or begun
