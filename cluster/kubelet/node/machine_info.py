"""Read the machine's CPUs, memory, disks, kernel, addresses and free resources. Blocking but fast."""

import os
import platform
import shutil
import socket
from pathlib import Path
from urllib.parse import urlsplit

import psutil

from cluster.kubelet.node.status import Disk, MachineFacts, Pressure
from cluster.kubelet.volumes.loop_devices import can_attach
from cluster.kubelet.volumes.mounts import kernel_lacks

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "ppc64le": "ppc64le", "s390x": "s390x"}


def read_machine(root_dir: str, api_server: str) -> MachineFacts:
    """Read the machine's facts. The node IP is that of the route to `api_server`, or of the default route if empty."""
    return MachineFacts(
        cpus=psutil.cpu_count() or 1,
        memory_bytes=psutil.virtual_memory().total,
        disk_bytes=shutil.disk_usage(existing(root_dir)).total,
        hugepages=_hugepages(),
        swap_bytes=psutil.swap_memory().total,
        architecture=_ARCHITECTURES.get(platform.machine(), platform.machine()),
        kernel=platform.release(),
        os_image=_os_image(),
        machine_id=_line("/etc/machine-id"),
        system_uuid=_line("/sys/class/dmi/id/product_uuid") or _line("/etc/machine-id"),
        boot_id=_line("/proc/sys/kernel/random/boot_id"),
        addresses=own_addresses(api_server),
        apparmor=_line("/sys/module/apparmor/parameters/enabled") == "Y",
        has_btrfs=can_attach() and not kernel_lacks("btrfs"),
        in_user_namespace=_line("/proc/self/uid_map").split() not in ([], ["0", "0", "4294967295"]),
    )


def thermal_throttle_paths() -> tuple[str, ...]:
    """Return the directories with the thermal counters of the CPUs, which are a side channel between containers."""
    return tuple(sorted(map(str, Path("/sys/devices/system/cpu").glob("cpu[0-9]*/thermal_throttle"))))


def existing(path: str) -> Path:
    """Return the path or its nearest existing parent."""
    current = Path(path)
    while not current.exists():
        current = current.parent
    return current


def read_pressure(root_dir: str) -> Pressure:
    disk = read_disk(root_dir)
    threads = _line("/proc/loadavg").split()
    used = int(threads[3].partition("/")[2]) if len(threads) > 3 else 0
    return Pressure(
        memory_available=psutil.virtual_memory().available,
        disk_available=disk.available,
        disk_capacity=disk.capacity,
        pids_used=used,
        pids_max=int(_line("/proc/sys/kernel/pid_max") or 0),
        inodes_free=disk.inodes_free,
        inodes=disk.inodes,
    )


def read_disk(directory: str) -> Disk:
    """Return the usage of the file system that contains the directory, or would contain it."""
    stats = os.statvfs(existing(directory))
    return Disk(stats.f_bavail * stats.f_frsize, stats.f_blocks * stats.f_frsize, stats.f_favail, stats.f_files)


def own_addresses(api_server: str) -> tuple[str, ...]:
    """Return the source address of the route to the apiserver. No packet is sent."""
    target = urlsplit(api_server).hostname or "192.0.2.1"
    try:
        address_infos = socket.getaddrinfo(target, 6443, type=socket.SOCK_DGRAM)
    except OSError:
        return ()
    for family, kind, protocol, _, address in address_infos:
        with socket.socket(family, kind, protocol) as probe:
            try:
                probe.connect(address)
            except OSError:
                continue
            return (str(probe.getsockname()[0]),)
    return ()


def _hugepages() -> dict[str, int]:
    pages_by_size = {}
    for directory in Path("/sys/kernel/mm/hugepages").glob("hugepages-*kB"):
        kilobytes = int(directory.name[len("hugepages-") : -2])
        pages = int(_line(str(directory / "nr_hugepages")) or 0)
        pages_by_size[f"{kilobytes // 1024}Mi" if kilobytes < 1024**2 else f"{kilobytes // 1024**2}Gi"] = (
            pages * kilobytes * 1024
        )
    return pages_by_size


def _os_image() -> str:
    for line in _text("/etc/os-release").splitlines():
        if line.startswith("PRETTY_NAME="):
            return line.partition("=")[2].strip('"')
    return "Linux"


def _text(path: str) -> str:
    try:
        return Path(path).read_text()
    except OSError:
        return ""


def _line(path: str) -> str:
    return _text(path).strip()
