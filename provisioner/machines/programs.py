"""Check for the programs and packages that the operator's machine needs, and run programs."""

import importlib
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from cluster.cli_support.extras import install_command
from provisioner.errors import HostUnfitError, InventoryError, ProvisionError

ALWAYS = {"ssh": "openssh-client"}
"""Program -> Debian package, for all providers. Ansible runs ssh."""
FOR_MACHINES = {
    "systemd-nspawn": "systemd-container",
    "mmdebstrap": "mmdebstrap",
    "nft": "nftables",
    "ip": "iproute2",
    "mount": "mount",
    "tar": "tar",
}
"""The additional programs for local machines."""


def require_programs() -> None:
    """Check the requirements of local machines. Raises HostUnfitError that lists all missing programs."""
    if sys.platform != "linux":
        raise HostUnfitError(
            "cannot create local machines",
            why="they need Linux",
            next_step="Choose another --provider, or list existing hosts in an --inventory.",
        )
    if os.geteuid() != 0:
        raise HostUnfitError(
            "cannot create local machines",
            why=f"user {os.geteuid()} is not root, and mounts, bridges and namespaces need root",
            next_step="Run the same command with sudo, or use --provider static with existing hosts.",
        )
    _require("cannot create local machines", ALWAYS | FOR_MACHINES)


def require_ssh() -> None:
    """Check the requirements for managing existing hosts. Raises HostUnfitError."""
    _require("cannot manage hosts from this machine", ALWAYS)


def require_virsh() -> None:
    _require("cannot use libvirt", {"virsh": "libvirt-clients"})


def require_package(package: str, what: str, extra: str) -> None:
    """Raise InventoryError unless a provider's Python package, which comes with `extra`, can be imported."""
    try:
        importlib.import_module(package)
    except ImportError as error:
        raise InventoryError(
            what, why=f"the package {package} is not installed", next_step=f"Install it: `{install_command(extra)}`."
        ) from error


def _require(what: str, packages_of: Mapping[str, str]) -> None:
    missing = [program for program in packages_of if shutil.which(program) is None]
    if missing:
        packages = " ".join(sorted({packages_of[program] for program in missing}))
        raise HostUnfitError(
            what,
            why=f"{', '.join(missing)} not found on this machine",
            next_step=f"Install them, on Debian or Ubuntu with `apt-get install {packages}`, then run again.",
        )


def killed_with_parent(argv: Sequence[str]) -> list[str]:
    """
    Wrap a command so that its processes and mounts disappear when this process is killed.

    The mounts are private, so cleaning up after a killed run never descends into a /proc or /sys.
    """
    return [
        "setpriv",
        "--pdeathsig=KILL",
        "unshare",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        *argv,
    ]


def run_program(
    argv: Sequence[str], *, stdin: str = "", may_fail: bool = False, cwd: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a local program and wait for it. Raises ProvisionError with its last output, unless `may_fail` is set."""
    done = subprocess.run(list(argv), input=stdin, capture_output=True, text=True, check=False, cwd=cwd)
    if done.returncode != 0 and not may_fail:
        output = " / ".join((done.stderr or done.stdout).strip().splitlines()[-3:])
        raise ProvisionError(
            f"`{shlex.join(argv)}` failed on this machine",
            why=f"exit code {done.returncode}: {output or 'no output'}",
            next_step="Fix the cause, then run again.",
        )
    return done
