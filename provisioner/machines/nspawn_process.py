"""
Start, find and kill the processes of a systemd-nspawn machine.

A machine outlives the run that started it, so its processes are found in /proc: the supervisor by its `--machine=`
argument, and the machine's PID 1 by its root directory. Both must be killed, because the machine survives its
supervisor.
"""

import contextlib
import errno
import os
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path

import psutil

from cluster.waiting import Wait
from provisioner.errors import ProvisionError

_CGROUPS = Path("/sys/fs/cgroup")
_RESTARTER = "hanse-machine"

_STOP_TIMEOUT = 10.0  # seconds for a killed machine to disappear; usually less than one


def start_machine(
    name: str,
    hostname: str,
    root: Path,
    bridge: str,
    binds: Mapping[Path, str],
    read_only: Mapping[Path, str],
    log: Path,
) -> None:
    """
    Start a machine without waiting for it to boot.

    `name` has at most 12 characters, because the interface on `bridge` is called `vb-NAME`. `binds` and `read_only` map
    local directories to paths in the machine. The console is written to `log`.
    """
    argv = [
        "systemd-nspawn",
        f"--directory={root}",
        "--boot",
        "--register=no",
        f"--machine={name}",
        f"--hostname={hostname}",
        f"--network-bridge={bridge}",
        "--link-journal=no",
        "--resolv-conf=off",
        "--timezone=off",
        # containerd, kube-proxy and runc need the privileges of a real host.
        "--capability=all",
        "--system-call-filter=@known",
        "--bind=/dev/kmsg",
        *(f"--bind={_escaped(source)}:{inside}" for source, inside in binds.items()),
        *(f"--bind-ro={_escaped(source)}:{inside}" for source, inside in read_only.items()),
    ]
    if has_cgroup_v1():
        # No scope is delegated on cgroup v1, so create cgroups for each machine. Otherwise their units would share
        # them.
        argv = [*_enter(make_cgroups(name)), *argv, "--keep-unit"]
    else:
        argv.append("--property=DevicePolicy=auto")
    with log.open("ab") as console:
        # Fork, so that this process does not have to reap the machine.
        subprocess.run(
            ["setsid", "--fork", *argv],
            stdin=subprocess.DEVNULL,
            stdout=console,
            stderr=subprocess.STDOUT,
            cwd="/",
            # A seccomp filter on the machine would also apply to containers that request none.
            env={**os.environ, "SYSTEMD_SECCOMP": "0"},
            check=True,
        )


def _escaped(path: Path) -> str:
    """Escape a path for --bind, where a colon is the separator."""
    return str(path).replace("\\", "\\\\").replace(":", "\\:")


def _enter(cgroups: list[Path]) -> list[str]:
    """With --keep-unit, systemd-nspawn exits with 133 when the machine reboots, and expects to be started again."""
    script = (
        'for group in $1; do echo $$ > "$group/cgroup.procs"; done; shift; until "$@"; do [ $? = 133 ] || exit; done'
    )
    return ["/bin/sh", "-ec", script, _RESTARTER, " ".join(str(group) for group in cgroups)]


def has_cgroup_v1() -> bool:
    return not (_CGROUPS / "cgroup.controllers").exists()


def make_cgroups(name: str) -> list[Path]:
    """Create a cgroup for the machine in every hierarchy."""
    created = []
    for hierarchy in sorted(path for path in _CGROUPS.iterdir() if path.is_dir() and not path.is_symlink()):
        if not (hierarchy / "cgroup.procs").exists():
            continue
        group = hierarchy
        for part in ("hanse", name):
            parent, group = group, group / part
            group.mkdir(exist_ok=True)
            for setting in ("cpuset.cpus", "cpuset.mems"):  # a new cpuset is empty and accepts no process
                if (group / setting).exists():
                    (group / setting).write_text((parent / setting).read_text())
        created.append(group)
        _weigh(hierarchy / "hanse")
    return created


def _weigh(machines: Path) -> None:
    """Give the machines' parent cgroup the CPU weight of one process for each machine."""
    shares = machines / "cpu.shares"
    if shares.exists():
        shares.write_text(str(1024 * sum(path.is_dir() for path in machines.iterdir())))


def remove_cgroups(name: str) -> None:
    """Remove the cgroups of a stopped machine and of its containers."""
    if not has_cgroup_v1():
        return
    wait = Wait(_STOP_TIMEOUT, 0.02)
    for hierarchy in (path for path in _CGROUPS.iterdir() if path.is_dir() and not path.is_symlink()):
        for folder, _, _ in os.walk(hierarchy / "hanse" / name, topdown=False):
            _remove_cgroup(Path(folder), wait)


def _remove_cgroup(group: Path, wait: Wait) -> None:
    """Retry, because a killed process keeps its cgroup busy until the kernel has freed its memory."""
    while True:
        try:
            group.rmdir()
        except OSError as error:
            if error.errno != errno.EBUSY or not wait.pause_blocking():
                raise ProvisionError(
                    f"cgroup {group} cannot be removed",
                    why=error.strerror or str(error),
                    next_step="Run again; `cat cgroup.procs` there names what still runs in it.",
                ) from error
        else:
            return


def supervisors() -> dict[str, list[int]]:
    """Return the process IDs of systemd-nspawn and of the shell that restarts it, by machine name."""
    pids: dict[str, list[int]] = {}
    for process in psutil.pids():
        try:
            with open(f"/proc/{process}/cmdline", "rb") as file:
                program, *arguments = os.fsdecode(file.read()).split("\0")
        except OSError:
            continue  # the process has exited
        for argument in arguments if program.endswith("systemd-nspawn") or _RESTARTER in arguments else ():
            if argument.startswith("--machine="):
                pids.setdefault(argument.partition("=")[2], []).append(process)
    return pids


def inits(root: Path) -> list[int]:
    """Return the local process IDs of the processes that are PID 1 of a namespace with this root."""
    try:
        wanted = root.stat()
    except FileNotFoundError:
        return []
    pids = []
    for process in psutil.pids():
        try:
            status = os.stat(f"/proc/{process}/root")
            if (status.st_dev, status.st_ino) != (wanted.st_dev, wanted.st_ino):
                continue
            lines = Path(f"/proc/{process}/status").read_text(errors="replace").splitlines()
            numbers = next(line for line in lines if line.startswith("NSpid:"))
        except (OSError, StopIteration):
            continue
        if len(numbers.split()) > 2 and numbers.split()[-1] == "1":
            pids.append(process)
    return pids


def end_machine(name: str, root: Path) -> None:
    """Kill the machine, and wait until its processes and its network interface are gone."""
    wait = Wait(_STOP_TIMEOUT, 0.02)
    link = Path("/sys/class/net", f"vb-{name}")
    if link.exists():
        # A host that loses power sends nothing, but the kernel would reset the connections of the killed processes.
        subprocess.run(["ip", "link", "set", link.name, "down"], capture_output=True, check=False)
    while (left := [*supervisors().get(name, ()), *inits(root)]) or link.exists():
        for process in left:
            try:
                os.kill(process, signal.SIGKILL)
            except ProcessLookupError:
                continue
        if not left:
            # The kernel deletes the interface with the namespace, but that can take half a minute if it has many Pods.
            subprocess.run(["ip", "link", "delete", link.name], capture_output=True, check=False)
        if not wait.pause_blocking():
            raise ProvisionError(
                f"machine {name} does not stop",
                why=f"processes {left} or interface {link.name} are still there after {_STOP_TIMEOUT:g} s",
                next_step="Run again. If it still fails, check with `ps` whether these processes are in state D.",
            )
    _end_frozen_processes(name)


def _end_frozen_processes(name: str) -> None:
    """Kill the Pods that fencing has paused. With cgroup v1, a killed process ends only when it is thawed."""
    groups = [Path(folder) for folder, _, _ in os.walk(_CGROUPS / "freezer" / "hanse" / name)]
    for group in groups:
        with contextlib.suppress(FileNotFoundError):
            for process in (group / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(process), signal.SIGKILL)
    for group in groups:
        with contextlib.suppress(FileNotFoundError):
            (group / "freezer.state").write_text("THAWED")
