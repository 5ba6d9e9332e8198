"""A cluster of local machines for benchmarks, with helpers for provision, kubectl and SSH."""

import os
import pathlib
import subprocess
import sys
from dataclasses import dataclass

BIN = pathlib.Path(sys.executable).parent
HOME = pathlib.Path(os.environ.get("HANSE_BENCH_HOME", "/var/tmp/hanse-bench-home"))


@dataclass(frozen=True, slots=True)
class LocalCluster:
    name: str

    @property
    def folder(self) -> pathlib.Path:
        return HOME / "clusters" / self.name

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.folder / "kubeconfig"

    def provision(self, *args: str) -> None:
        """Run `provision`. Raises CalledProcessError with its output."""
        environment = {**os.environ, "HANSE_HOME": str(HOME)}
        subprocess.run([str(BIN / "provision"), *args], env=environment, capture_output=True, check=True)

    def kubectl(self, *args: str) -> None:
        subprocess.run(
            [str(BIN / "kubectl"), f"--kubeconfig={self.kubeconfig}", *args], check=True, capture_output=True
        )

    def shell(self, address: str, script: str) -> str:
        """Run a script on the host with this address and return its output."""
        known = f"-oUserKnownHostsFile={self.folder / 'known_hosts'}"
        ssh = ["ssh", "-i", str(self.folder / "ssh" / "id_ed25519"), known, f"root@{address}", "sh", "-s"]
        return subprocess.run(ssh, input=script, capture_output=True, text=True, check=True, timeout=120).stdout
