"""Run a real sshd on loopback with its own keys."""

import contextlib
import pathlib
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass

import psutil

from inventory.model import HostSpec, SshSettings
from provisioner.machines.nspawn import ensure_key
from provisioner.transports.login import SshAccess
from tests.ports import free_port

SSHD = shutil.which("sshd") or ("/usr/sbin/sshd" if pathlib.Path("/usr/sbin/sshd").exists() else "")


@dataclass(frozen=True)
class Sshd:
    folder: pathlib.Path
    port: int
    host_key: str
    process: int

    def spec(self, key: str = "client") -> HostSpec:
        return HostSpec(
            name="loop", address="127.0.0.1", ssh=SshSettings(user="root", port=self.port, key=str(self.folder / key))
        )

    def access(self, known: str, *, accept: bool = False) -> SshAccess:
        path = self.folder / "known_hosts"
        path.unlink(missing_ok=True)
        if known:
            path.write_text(f"[127.0.0.1]:{self.port} {known}\n")
        return SshAccess(known_hosts=path, accept_new_host_keys=accept)

    def sessions(self) -> list[psutil.Process]:
        """Return the sshd processes that serve connections: one each, because root logs in."""
        return psutil.Process(self.process).children()


@contextlib.contextmanager
def running_sshd(folder: pathlib.Path, *more: str) -> Iterator[Sshd]:
    """Run an sshd. `more` are sshd_config settings as `Name=value`."""
    host_key = ensure_key(folder / "host")
    (folder / "authorized").write_text(ensure_key(folder / "client") + "\n")
    ensure_key(folder / "stranger")
    port = free_port()
    pathlib.Path("/run/sshd").mkdir(exist_ok=True)
    settings = [
        *more,  # the first value of a setting applies
        f"Port={port}", "ListenAddress=127.0.0.1", f"HostKey={folder}/host", f"AuthorizedKeysFile={folder}/authorized",
        "StrictModes=no", "UsePAM=no", f"PidFile={folder}/pid", "PermitRootLogin=yes", "PasswordAuthentication=no",
    ]  # fmt: skip
    argv = [SSHD, "-D", "-e", "-f", "/dev/null", *(word for setting in settings for word in ("-o", setting))]
    with (folder / "log").open("wb") as log, subprocess.Popen(argv, stderr=log) as process:
        for _ in range(1000):
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    break
            time.sleep(0.05)
        yield Sshd(folder, port, host_key, process.pid)
        process.terminate()
