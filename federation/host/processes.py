"""
Background processes that outlive the command that started them, identified by PID and start time.

A PID alone is not enough, because it may be reused after a crash or a reboot.
"""

import contextlib
import functools
import hashlib
import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from cluster.clock import unix_time
from cluster.process.atomic_file import write_atomically
from cluster.process.systemd import READY_FILE

STOP_SECONDS = 15.0
_LOG_TAIL_BYTES = 65_536
_START_TICKS = 19
"""The index of `starttime` among the fields of proc_pid_stat(5) that follow the name."""
_CLOCK_SECONDS = 1.0
"""Tolerance for comparing start times, where the system or the release that wrote the record has no `_birth`."""


@dataclass(frozen=True, slots=True)
class Service:
    """The name and command line of a background process."""

    name: str
    argv: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Processes:
    """The processes whose PID files are in one directory."""

    folder: Path

    def running(self, name: str) -> "psutil.Process | None":
        """Return the recorded process if it is still running."""
        try:
            record = self._record(name)
            process = psutil.Process(int(record["pid"]))
            if birth := record.get("birth"):
                same = birth == _birth(process.pid)
            else:
                same = abs(process.create_time() - float(record["started"])) < _CLOCK_SECONDS
            # A process keeps its ports and locks until its last thread has exited.
            alive = process.is_running() and (process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1)
            return process if same and alive else None
        except (FileNotFoundError, ValueError, KeyError, TypeError, psutil.Error):
            return None

    def is_ready(self, name: str) -> bool:
        """Return whether the process has reported readiness. One that an earlier release started is not asked to."""
        return self._ready_file(name).exists() or not self._record(name).get("reportsReadiness")

    def _ready_file(self, name: str) -> Path:
        return self.folder.absolute() / f"{name}.ready"

    def recorded(self) -> list[Service]:
        """Return the services that were started and not stopped, whether or not they still run."""
        services = []
        for file in sorted(self.folder.glob("*.pid")):
            with contextlib.suppress(FileNotFoundError, ValueError, KeyError, TypeError):  # as in `running`
                services.append(Service(file.stem, tuple(self._record(file.stem)["argv"])))
        return services

    def log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def last_log_line(self, name: str) -> str:
        try:
            with self.log(name).open("rb") as log:
                log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_TAIL_BYTES))
                lines = log.read().decode(errors="replace").strip().splitlines()
        except FileNotFoundError:
            return "no log file exists"
        return lines[-1] if lines else "the log is empty"

    def start(self, service: Service) -> bool:
        """Start the service unless it runs this code with these arguments. Return whether it did. Raises OSError."""
        present = self.running(service.name)
        if present is not None:
            if self._record(service.name)["argv"] == list(service.argv) and self.runs_installed_code(service.name):
                return False
            self.stop(service.name)
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        (ready := self._ready_file(service.name)).unlink(missing_ok=True)
        with self.log(service.name).open("ab") as log:
            child = subprocess.Popen(
                service.argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                cwd="/",
                env={**os.environ, READY_FILE: str(ready)},
            )
        record = {"pid": child.pid, "started": _start_time(child.pid), "argv": service.argv, "code": installed_code()}
        record |= {"birth": _birth(child.pid), "reportsReadiness": True}
        write_atomically(self.folder / f"{service.name}.pid", json.dumps(record).encode())
        child.returncode = 0  # the child is detached and is never waited for
        return True

    def runs_installed_code(self, name: str) -> bool:
        """Return whether the process runs, and Hanse has not been upgraded since it started."""
        return self.running(name) is not None and self._record(name).get("code") == installed_code()

    def _record(self, name: str) -> dict[str, Any]:
        record: dict[str, Any] = json.loads((self.folder / f"{name}.pid").read_text())
        return record

    def stop(self, name: str) -> bool:
        """Terminate the process, and kill it after a timeout. Return whether it was running."""
        process = self.running(name)
        if process is not None:
            try:
                process.terminate()
                try:
                    process.wait(STOP_SECONDS)
                except psutil.TimeoutExpired:
                    process.kill()
                    process.wait(STOP_SECONDS)
            except psutil.NoSuchProcess:
                pass
        (self.folder / f"{name}.pid").unlink(missing_ok=True)
        self._ready_file(name).unlink(missing_ok=True)
        return process is not None


@functools.cache
def installed_code() -> str:
    """Return a digest of the services' source. The version number is not enough, because it covers many commits."""
    digest, root = hashlib.sha256(), Path(__file__).parents[2]
    for package in ("cluster", "federation"):
        for path in sorted(file for file in (root / package).rglob("*") if file.suffix in (".py", ".yaml", ".js")):
            digest.update(path.read_bytes())
    return digest.hexdigest()[:16]


def _birth(pid: int) -> str:
    """
    Return the boot's ID and the ticks from the boot to the start of the process, or nothing without Linux's /proc.

    The start time that Linux reports moves whenever the clock is set, so it cannot identify a process.
    """
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return ""
    return f"{boot}/{int(after_name[_START_TICKS])}"


def _start_time(pid: int) -> float:
    try:
        return float(psutil.Process(pid).create_time())
    except psutil.NoSuchProcess:
        return unix_time()
