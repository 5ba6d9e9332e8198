"""
Hosts that are reached the long way: through a bastion, as a user who becomes root by sudo and a password.

The bastion is one of the hosts; it is passed through like any other.
"""

import contextlib
import os
import pathlib
import secrets
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

from provisioner.bundle.debian.fetch import unpack_packages

VARIABLE = "HANSE_BECOME_PASSWORD_FILE"
USER = "ops"
SUDOERS = f"Defaults lecture=never\n{USER} ALL=(ALL:ALL) ALL\n"
MAKE_USER = f"""
set -e
useradd --create-home --shell /bin/bash {USER}
install -d -m 0700 -o {USER} -g {USER} /home/{USER}/.ssh
install -m 0600 -o {USER} -g {USER} /root/.ssh/authorized_keys /home/{USER}/.ssh/authorized_keys
printf '%s' '{SUDOERS}' > /etc/sudoers.d/{USER}; chmod 0440 /etc/sudoers.d/{USER}
"""


@dataclass(frozen=True)
class Password:
    text: str
    file: pathlib.Path


@contextlib.contextmanager
def password_in(folder: pathlib.Path) -> Iterator[Password]:
    """One that nobody else has, in a file that the operator's environment names for the length of the block."""
    folder.mkdir(parents=True, exist_ok=True)
    password = Password(f"open-{secrets.token_hex(12)}", folder / "sudo-password")
    password.file.touch(mode=0o600)
    password.file.write_text(password.text + "\n")
    os.environ[VARIABLE] = str(password.file)
    try:
        yield password
    finally:
        del os.environ[VARIABLE]


def unpack_sudo(folder: pathlib.Path) -> pathlib.Path:
    """Debian's, which machines are made without: the folder's `usr` and `etc` belong on a host."""
    unpack_packages({"bookworm": ("sudo",)}, folder / "apt", folder / "sudo")
    return folder / "sudo"


def let_in(ssh: list[str], sudo: pathlib.Path, password: Password) -> None:
    """Make the user on a host. `ssh` is the command that runs another one there as root."""
    packed = subprocess.run(["tar", "-C", str(sudo), "-c", "usr", "etc"], capture_output=True, check=True)
    unpack = ["tar", "-C", "/", "--keep-directory-symlink", "--no-overwrite-dir", "-x"]
    subprocess.run([*ssh, *unpack], input=packed.stdout, capture_output=True, check=True)
    subprocess.run([*ssh, "sh", "-s"], input=MAKE_USER.encode(), capture_output=True, check=True)
    subprocess.run([*ssh, "chpasswd"], input=f"{USER}:{password.text}\n".encode(), capture_output=True, check=True)
