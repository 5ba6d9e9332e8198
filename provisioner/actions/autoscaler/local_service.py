"""Run the node autoscaler on this machine: as a systemd unit, or else as a background process."""

import contextlib
import hashlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil

from cluster.process.atomic_file import remove_durably, sync_file_system, write_atomically
from provisioner.actions.certs.schedule import exec_argument, unit_value
from provisioner.bundle.autoscaler import program_digest
from provisioner.execution import failpoints
from provisioner.file_lock import file_lock, try_lock
from provisioner.machines.base import Report
from provisioner.machines.programs import run_program
from provisioner.state import ClusterHome, LockedError, hanse_home

UNITS = Path("/etc/systemd/system")
_SERVICE = """\
# Written by `provision`, which deletes it with the last autoscaled pool.
[Unit]
Description=Node autoscaler of cluster {cluster}
StartLimitIntervalSec=0

[Service]
Environment={environment}
ExecStart={command}
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
"""


def service_command(home: ClusterHome) -> list[str]:
    return [sys.executable, "-P", "-m", "provisioner", "pools", "autoscale", home.name]


def unit_name(home: ClusterHome) -> str:
    """Two $HANSE_HOMEs may each have a cluster with this name."""
    return f"hanse-autoscaler-{home.name}-{hashlib.sha256(os.fsencode(home.path)).hexdigest()[:5]}.service"


@contextlib.contextmanager
def only_instance(home: ClusterHome) -> Iterator[None]:
    """Mark this process as the autoscaler of this state directory. Raises LockedError if there is one."""
    with _pid_file(home).open("a+") as file:
        if not try_lock(file):
            raise LockedError(
                f"the node autoscaler of cluster {home.name} already runs on this machine",
                why=f"process {_pid_file(home).read_text()} holds {file.name}",
                next_step=f"`{home.command('pools list')}` shows what it is doing.",
            )
        file.truncate(0)
        print(os.getpid(), end="", file=file, flush=True)
        yield


def running_process(home: ClusterHome) -> psutil.Process | None:
    path = _pid_file(home).resolve()
    try:
        process = psutil.Process(int(path.read_text()))
        return process if any(file.path == str(path) for file in process.open_files()) else None
    except (OSError, ValueError, psutil.Error):
        return None


def start_service(home: ClusterHome, report: Report) -> None:
    """Start the service, or restart it if Hanse was updated since. The caller holds the lock. Raises ProvisionError."""
    process, started_program = running_process(home), home.path / ".autoscaler.program"
    is_current = started_program.exists() and started_program.read_text() == program_digest()
    is_operators = not (UNITS / unit_name(home)).exists() and not log_file(home).exists()
    if process and (is_current or is_operators):
        return
    write_atomically(started_program, program_digest().encode())
    if has_systemd():
        command = " ".join(map(exec_argument, service_command(home)))
        unit = _SERVICE.format(cluster=home.name, environment=unit_value(f"HANSE_HOME={hanse_home()}"), command=command)
        write_atomically(UNITS / unit_name(home), unit.encode(), mode=0o644)
        run_program(["systemctl", "daemon-reload"])
        run_program(["systemctl", "enable", unit_name(home)])
        sync_file_system(UNITS)
        run_program(["systemctl", "restart", unit_name(home)])
        report(f"started the node autoscaler; `journalctl -u {unit_name(home)}` shows its log")
        return
    if process:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
        with file_lock(_pid_file(home), "the node autoscaler"):  # granted when the process has ended
            report("stopped the node autoscaler of another version of Hanse")
    environment = {**os.environ, "HANSE_HOME": str(hanse_home().absolute()), failpoints.VARIABLE: ""}
    with log_file(home).open("ab") as log:
        argv = ["setsid", "--fork", *service_command(home)]
        subprocess.run(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd="/", env=environment, check=True)
    report(f"started the node autoscaler in the background, until this machine restarts; its log is {log_file(home)}")


def stop_service(home: ClusterHome) -> None:
    """Undo `start_service`. An autoscaler that the operator has started keeps running."""
    if (unit := UNITS / unit_name(home)).exists():
        run_program(["systemctl", "disable", "--now", unit.name])
        remove_durably(unit)
        run_program(["systemctl", "daemon-reload"])
    if log_file(home).exists():
        if process := running_process(home):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.terminate()
        log_file(home).unlink()


def has_systemd() -> bool:
    return Path("/run/systemd/system").is_dir() and os.geteuid() == 0


def log_file(home: ClusterHome) -> Path:
    """Hidden files are not part of a shared or exported state."""
    return home.path / ".autoscaler.log"


def _pid_file(home: ClusterHome) -> Path:
    return home.path / ".autoscaler.pid"
