"""Hosts reached through a bastion, as a user who needs a password for sudo. The bastion is one of the hosts."""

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
chmod u+s /usr/bin/sudo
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
    """
    Generate a password and export the path of its file to the operator's environment for the duration of the block.
    """
    folder.mkdir(parents=True, exist_ok=True)
    password = Password(f"open-{secrets.token_hex(12)}", folder / "sudo-password")
    password.file.touch(mode=0o600)
    password.file.write_text(password.text + "\n")
    os.environ[VARIABLE] = str(password.file)
    try:
        yield password
    finally:
        del os.environ[VARIABLE]


def unpack_sudo(folder: pathlib.Path, suite: str = "bookworm") -> pathlib.Path:
    """Unpack Debian's sudo, which machines lack. The `usr` and `etc` directories are to be copied to a host."""
    unpack_packages({suite: ("sudo",)}, folder / "apt", folder / "sudo")
    return folder / "sudo"


def unpack_sudo_rs(folder: pathlib.Path) -> pathlib.Path:
    """Like `unpack_sudo`, for Debian 13, with sudo-rs as `sudo`. It uses the configuration files of sudo."""
    root = folder / "sudo"
    unpack_packages({"trixie": ("sudo", "sudo-rs")}, folder / "apt", root)
    (root / "usr/bin/sudo").write_bytes((root / "usr/bin/sudo-rs").read_bytes())
    return root


def create_sudo_user(ssh: list[str], sudo: pathlib.Path, password: Password) -> None:
    """Create the user on a host. `ssh` is the command prefix that runs commands there as root."""
    packed = subprocess.run(["tar", "-C", str(sudo), "-c", "usr", "etc"], capture_output=True, check=True)
    unpack = ["tar", "-C", "/", "--keep-directory-symlink", "--no-overwrite-dir", "-x"]
    subprocess.run([*ssh, *unpack], input=packed.stdout, capture_output=True, check=True)
    subprocess.run([*ssh, "sh", "-s"], input=MAKE_USER.encode(), capture_output=True, check=True)
    subprocess.run([*ssh, "chpasswd"], input=f"{USER}:{password.text}\n".encode(), capture_output=True, check=True)
