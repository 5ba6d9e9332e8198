"""Call libvirt through `virsh`, which supports every transport and, unlike the Python binding, needs no compiler."""

import os
import subprocess
from xml.etree import ElementTree

from provisioner.machines.cloud.driver import CloudError
from provisioner.machines.programs import require_virsh

STDIN = "/dev/stdin"
TIMEOUT = 300.0  # seconds


class Virsh:
    def __init__(self, uri: str) -> None:
        require_virsh()
        self.uri = uri

    def run(self, command: str, *arguments: str, stdin: bytes = b"", timeout: float | None = TIMEOUT) -> str:
        """Return the command's output. Raises CloudError."""
        argv = ["virsh", "--quiet", f"--connect={self.uri}", command, *arguments]
        environment = {**os.environ, "LC_ALL": "C.UTF-8", "LANGUAGE": ""}
        try:
            done = subprocess.run(argv, input=stdin, capture_output=True, timeout=timeout, env=environment, check=False)
        except subprocess.TimeoutExpired as error:
            raise self._unreachable(f"`virsh {command}` did not finish within {error.timeout:g} s") from error
        if done.returncode == 0:
            return done.stdout.decode(errors="replace")
        lines = done.stderr.decode(errors="replace").splitlines()
        why = "; ".join(line.removeprefix("error: ") for line in lines if line) or f"exit code {done.returncode}"
        if "failed to connect to the hypervisor" in why:
            raise self._unreachable(why)
        raise CloudError(f"`virsh {command}` failed on {self.uri}", why=why, next_step="Fix the cause, then run again.")

    def xml(self, command: str, *arguments: str) -> ElementTree.Element:
        return ElementTree.fromstring(self.run(command, *arguments))  # noqa: S314 - from the operator's hypervisor

    def uuids(self, command: str, *flags: str) -> list[str]:
        """Run a list command. Without flags, it lists the active objects."""
        return self.run(command, "--uuid", *flags).split()

    def _unreachable(self, why: str) -> CloudError:
        return CloudError(
            f"cannot reach libvirt at {self.uri}",
            why=why,
            next_step="Check that libvirt runs and that your user is in the group libvirt, then run again.",
        )
