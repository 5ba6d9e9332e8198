"""
`provision certs rotate --timer install`: a timer on the operator's machine that runs `provision certs rotate --due`.

Uses a system or user systemd timer, or the user's crontab if there is no systemd. Pure functions generate the content.
On most days no certificate is due and the command changes nothing.
"""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.process.atomic_file import sync_file_system, write_atomically
from provisioner.errors import ProvisionError
from provisioner.state import ClusterHome, hanse_home

SERVICE = """\
# Written by `provision certs rotate {name} --timer install`; `--remove` deletes it.
[Unit]
Description=Renew due certificates of cluster {name}
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
{environment}
ExecStart={command}
"""
TIMER = """\
# Written by `provision certs rotate {name} --timer install`; `--remove` deletes it.
[Unit]
Description=Renew due certificates of cluster {name} twice a day

[Timer]
OnCalendar=*-*-* 03,15:00:00
RandomizedDelaySec=1h
Persistent=true

[Install]
WantedBy=timers.target
"""

_KEPT_VARIABLES = ("KUBECONFIG", "AWS_PROFILE", "HANSE_SSH_USER", "HANSE_SSH_KEY", "HANSE_SSH_PASSWORD_FILE")


@dataclass(frozen=True, slots=True)
class Scheduler:
    """The scheduler that runs the command."""

    folder: Path | None
    """The systemd unit directory; None for cron."""
    systemctl: Sequence[str] = ()


def scheduler_here() -> Scheduler:
    """Detect the scheduler. Raises ProvisionError if there is neither systemd nor cron."""
    if Path("/run/systemd/system").is_dir():
        if os.geteuid() == 0:
            return Scheduler(Path("/etc/systemd/system"), ("systemctl",))
        return Scheduler(Path.home() / ".config/systemd/user", ("systemctl", "--user"))
    if shutil.which("crontab"):
        return Scheduler(None)
    raise ProvisionError(
        "cannot schedule certificate renewal on this machine",
        why="there is neither systemd nor `crontab` on this machine",
        next_step="Install cron, or have something else run `provision certs rotate --due NAME` once a day.",
    )


def command(name: str) -> list[str]:
    """Return the command with the absolute path of this program, because a timer does not have the user's PATH."""
    sibling = Path(sys.executable).with_name("provision")
    program = [str(sibling)] if sibling.exists() else [sys.executable, "-m", "provisioner"]
    return [*program, "certs", "rotate", "--due", name]


def environment() -> dict[str, str]:
    """Return the variables that the command needs to find the same cluster and kubeconfig."""
    kept = {key: os.environ[key] for key in _KEPT_VARIABLES if os.environ.get(key)}
    return {"HANSE_HOME": str(hanse_home()), **kept}


def unit_files(name: str, argv: Sequence[str], variables: Mapping[str, str]) -> dict[str, str]:
    """File name -> content. Pure."""
    lines = [f"Environment={unit_value(f'{key}={value}')}" for key, value in variables.items()]
    service = SERVICE.format(name=name, environment="\n".join(lines), command=" ".join(map(exec_argument, argv)))
    return {f"{unit_name(name)}.service": service, f"{unit_name(name)}.timer": TIMER.format(name=name)}


def unit_name(name: str) -> str:
    return f"hanse-certificates-{name}"


def crontab_with(table: str, name: str, argv: Sequence[str], variables: Mapping[str, str]) -> str:
    """Return the crontab with this cluster's line, or without it if `argv` is empty. Pure."""
    mark = f"# {unit_name(name)}"
    lines = [line for line in table.splitlines() if not line.endswith(mark)]
    if argv:
        words = ["env", *(f"{key}={value}" for key, value in variables.items()), *argv]
        # cron treats % as a newline, and mails the command's output.
        lines.append(f"17 3,15 * * * {shlex.join(words)} {mark}".replace("%", r"\%"))
    return "".join(f"{line}\n" for line in lines)


def schedule(name: str) -> str:
    """Install or update the timer, run it once, and return a summary of what was installed."""
    location = scheduler_here()
    if location.folder is None:
        if any("\n" in value for value in environment().values()):
            raise ProvisionError(
                "cannot schedule certificate renewal on this machine",
                why="a path contains a newline, which cron does not support",
                next_step="Use paths without newlines in HANSE_HOME and KUBECONFIG.",
            )
        _write_crontab(crontab_with(_crontab(), name, command(name), environment()))
        return "a line in your crontab"
    for file, text in unit_files(name, command(name), environment()).items():
        write_atomically(location.folder / file, text.encode(), mode=0o644)
    unit = unit_name(name)
    _run([*location.systemctl, "daemon-reload"])
    _run([*location.systemctl, "enable", "--now", f"{unit}.timer"])
    sync_file_system(location.folder)
    log = f"journalctl {'--user ' if '--user' in location.systemctl else ''}-u {unit}"
    _run(
        [*location.systemctl, "start", f"{unit}.service"], f"The timer is installed. Read `{log}`, and run this again."
    )
    return f"{unit}.timer; see `{log}` for its output"


def is_scheduled(home: ClusterHome) -> bool:
    """Return whether this machine has the timer. That of a same-named cluster in another HANSE_HOME does not count."""
    try:
        folder = scheduler_here().folder
    except ProvisionError:
        return False
    if folder is None:
        return crontab_with(table := _crontab(), home.name, (), {}) != table
    service = folder / f"{unit_name(home.name)}.service"
    return service.exists() and unit_value(f"HANSE_HOME={hanse_home()}") in service.read_text()


def unschedule(home: ClusterHome) -> bool:
    """Remove the timer and return whether it existed."""
    if not is_scheduled(home):
        return False
    if (location := scheduler_here()).folder is None:
        _write_crontab(crontab_with(_crontab(), home.name, (), {}))
        return True
    _run([*location.systemctl, "disable", "--now", f"{unit_name(home.name)}.timer"])
    for file in unit_files(home.name, (), {}):
        (location.folder / file).unlink(missing_ok=True)
    _run([*location.systemctl, "daemon-reload"])
    return True


def unit_value(word: str) -> str:
    """Quote a value for a unit file."""
    escapes = {"\\": "\\\\", '"': '\\"', "\n": "\\n", "%": "%%"}
    return '"' + "".join(escapes.get(letter, letter) for letter in word) + '"'


def exec_argument(word: str) -> str:
    """Quote an ExecStart argument, in which systemd also expands variables."""
    return unit_value(word).replace("$", "$$")


def _crontab() -> str:
    done = subprocess.run(["crontab", "-l"], capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else ""  # exits with 1 if the user has no crontab


def _write_crontab(table: str) -> None:
    _run(["crontab", "-"], given=table)


def _run(argv: Sequence[str], next_step: str = "Correct the cause, then run again.", *, given: str = "") -> None:
    done = subprocess.run(argv, input=given, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ProvisionError(f"`{shlex.join(argv)}` failed", why=done.stderr.strip()[-300:], next_step=next_step)
