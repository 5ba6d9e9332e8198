"""Programs that local machines need of the operator's, and how to get those that are missing."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from provisioner.errors import HostUnfitError, ProvisionError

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
"""The same, to make local machines."""


def require_programs() -> None:
    """For local machines. Raises HostUnfitError that names everything missing at once."""
    if os.geteuid() != 0:
        raise HostUnfitError(
            "local machines cannot be made",
            why=f"user {os.geteuid()} is not root, and mounts, bridges and namespaces need root",
            next_step="Run the same command with sudo, or use --provider static with hosts that answer SSH.",
        )
    _require("local machines cannot be made", ALWAYS | FOR_MACHINES)


def require_ssh() -> None:
    """For hosts that exist. Raises HostUnfitError."""
    _require("hosts cannot be set up from here", ALWAYS)


def _require(what: str, packages_of: Mapping[str, str]) -> None:
    missing = [program for program in packages_of if shutil.which(program) is None]
    if missing:
        packages = " ".join(sorted({packages_of[program] for program in missing}))
        raise HostUnfitError(
            what,
            why=f"{', '.join(missing)} not found on this machine",
            next_step=f"Run `apt-get install {packages}`, then run again.",
        )


def ending_with_us(argv: Sequence[str]) -> list[str]:
    """
    The same program, but all that it starts and mounts is gone when this process is killed.

    Its mounts are seen by nobody else: what clears up after a killed run never walks into a /proc or /sys.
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
    """
    Run one program of this machine to its end.

    Args:
        argv: Program and arguments.
        stdin: Its input.
        may_fail: Return instead of raising when it ends with an error.
        cwd: Where relative names in `argv` begin.

    Raises:
        ProvisionError: with the program's own last words.
    """
    done = subprocess.run(list(argv), input=stdin, capture_output=True, text=True, check=False, cwd=cwd)
    if done.returncode != 0 and not may_fail:
        said = " / ".join((done.stderr or done.stdout).strip().splitlines()[-3:])
        raise ProvisionError(
            f"`{shlex.join(argv)}` failed on this machine",
            why=f"exit code {done.returncode}: {said or 'no output'}",
            next_step="Correct the cause, then run again.",
        )
    return done
