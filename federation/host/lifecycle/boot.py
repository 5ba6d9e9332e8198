"""Starts a federation on this host after a reboot, with a systemd unit that runs `federate init`."""

import hashlib
import os
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from cluster.process.atomic_file import remove_durably, sync_file_system, write_atomically
from federation.host.home import Home, federations_folder

SYSTEMD_MARK = Path("/run/systemd/system")
"""Exists if systemd is the init system; see sd_booted(3)."""
SYSTEM_UNITS = Path("/etc/systemd/system")
OPTED_OUT = "no-start-at-boot"
"""An empty file in the state directory."""


@dataclass(frozen=True, slots=True)
class Manager:
    """The system's service manager for root, and the user's for anyone else."""

    folder: Path
    flags: tuple[str, ...]
    target: str


def _manager() -> Manager:
    if os.geteuid() == 0:
        return Manager(SYSTEM_UNITS, (), "multi-user.target")
    config = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    return Manager(config / "systemd" / "user", ("--user",), "default.target")


def unit_name(home: Home) -> str:
    """Return a name that differs between state directories, each of which may have a federation of this name."""
    return f"hanse-federation-{home.name}-{hashlib.sha256(os.fsencode(home.path)).hexdigest()[:8]}.service"


def unit_text(home: Home, target: str) -> str:
    command = " ".join(_quoted(word).replace("$", "$$") for word in ("-P", "-m", "federation", "init", home.name))
    return f"""[Unit]
Description=Hanse federation {home.name}
After=network-online.target
Wants=network-online.target
StartLimitIntervalSec=0
ConditionPathExists={str(home.path.absolute() / "federation.json").replace("%", "%%")}

[Service]
Type=oneshot
RemainAfterExit=yes
OOMPolicy=continue
Environment={_quoted(f"HANSE_HOME={federations_folder().parent.absolute()}")}
ExecStart={_quoted(sys.executable)} {command}
Restart=on-failure
RestartSec=10

[Install]
WantedBy={target}
"""


def _quoted(text: str) -> str:
    """Quote a word as systemd.syntax(7) requires."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%") + '"'


def configure(home: Home, wanted: bool | None = None) -> str:
    """
    Enable or disable the start at boot. None keeps the operator's last choice, which is to start by default.

    Return why the federation will not start at boot although it should, or an empty string.
    """
    opted_out = home.path / OPTED_OUT
    if wanted is not None:
        remove_durably(opted_out) if wanted else write_atomically(opted_out, b"")
    if opted_out.exists():
        disable(home)
        return ""
    if not SYSTEMD_MARK.is_dir():
        return "this host does not run systemd"
    if not wanted and home.path.is_relative_to(tempfile.gettempdir()) and not is_enabled(home):
        return "its state is in a temporary directory"
    if not str(home.path).isprintable():
        return "the path of its state directory contains control characters"
    manager = _manager()
    try:
        manager.folder.mkdir(parents=True, exist_ok=True)
        write_atomically(manager.folder / unit_name(home), unit_text(home, manager.target).encode(), mode=0o644)
        _run("systemctl", *manager.flags, "enable", unit_name(home))
        if "--user" in manager.flags:
            _run("loginctl", "--no-ask-password", "enable-linger")  # otherwise the unit waits for a login
        sync_file_system(manager.folder)
    except OSError as error:
        return str(error)
    return ""


def is_enabled(home: Home) -> bool:
    manager = _manager()
    return (manager.folder / f"{manager.target}.wants" / unit_name(home)).is_symlink()


def disable(home: Home) -> None:
    """Remove the unit, as `systemctl disable` would, but without needing a service manager. Raises OSError."""
    manager = _manager()
    for path in (manager.folder / f"{manager.target}.wants" / unit_name(home), manager.folder / unit_name(home)):
        remove_durably(path)


def _run(*argv: str) -> None:
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"`{' '.join(argv)}` failed: {done.stderr.strip()}")
