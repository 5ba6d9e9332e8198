"""Start, find and kill the user-mode Linux of a guest."""

import contextlib
import fcntl
import os
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

import psutil

from provisioner.machines.nspawn_process import has_cgroup_v1, make_cgroups
from tests.waiting import eventually

MEMORY_MIB = 3072
_WRITE_ONLY_WHEN_SYNCED = (
    "sysctl.vm.dirty_writeback_centisecs=0",
    "sysctl.vm.dirty_background_ratio=70",
    "sysctl.vm.dirty_ratio=90",
    # By default, ext4 commits every five seconds, and writes a file out when it replaces another one.
    "rootflags=commit=36000,noauto_da_alloc",
)
"""Kernel arguments that keep unsynced writes in memory until it is full, so that a power cut loses them all."""
_CONNECT = """
ip link add guest up type veth peer name "$1" netns "$3"
nsenter --target "$3" --net ip link set "$1" master "$2" up
for group in $4; do echo $$ > "$group/cgroup.procs"; done
shift 4; exec "$@"
"""
"""The guest uses a raw socket on a veth pair, because the driver for tap devices crashes in a kernel with cpusets."""


def start_guest(name: str, kernel: Path, disks: Sequence[Path], bridge: str, console: Path) -> None:
    """
    Start a guest that boots from the first disk, without waiting for it. It restarts itself when it reboots.

    It gets the same interface name and the same share of the CPUs as a container of this name.
    """
    link, cgroups = interface_of(name).name, " ".join(map(str, make_cgroups(name) if has_cgroup_v1() else ()))
    argv = [
        "unshare", "--net", "sh", "-ec", _CONNECT, "sh", link, bridge, str(os.getpid()), cgroups,
        str(kernel), "seccomp=on", f"mem={MEMORY_MIB}M", f"uml_dir={console.parent}", "umid=guest",
        *(f"ubd{number}={disk}" for number, disk in enumerate(disks)), "root=/dev/ubda", "rw", *_WRITE_ONLY_WHEN_SYNCED,
        f"vec0:transport=raw,ifname=guest,gro=1,mac={_address_of(link)}",
        "con=null", "con0=null,fd:1", "systemd.getty_auto=no", "systemd.show_status=error",
    ]  # fmt: skip
    with console.open("ab") as log:
        # Fork, so that this process does not have to reap the guest.
        subprocess.run(["setsid", "--fork", *argv], stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)
    eventually(lambda: (interface_of(name) / "master").exists(), f"the guest of {disks[0]} is connected")


def interface_of(name: str) -> Path:
    return Path("/sys/class/net", f"vb-{name}")


def _address_of(link: str) -> str:
    """Return a MAC address that stays the same when the guest boots again, as that of a real interface does."""
    return ":".join(f"{byte:02x}" for byte in (2, *link.encode()[-5:]))


def processes_of(disk: Path) -> list[psutil.Process]:
    return [each for each in psutil.process_iter(["cmdline"]) if f"ubd0={disk}" in (each.info["cmdline"] or ())]


def cut_power(name: str, disk: Path) -> None:
    """Kill the guest that has booted from a disk, with all its processes. Its page cache is lost."""
    for process in processes_of(disk):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(os.getpgid(process.pid), signal.SIGKILL)
    with disk.open("rb+") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)  # the kernel holds this lock until it has ended
    eventually(lambda: not interface_of(name).exists(), "Linux has deleted the guest's network namespace")
