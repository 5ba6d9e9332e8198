"""Checks this host's services, disks and certificates. Blocking."""

import contextlib
import errno
import os
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath

from cluster import settings
from cluster.clock import monotonic, utc_now
from cluster.host_reports.records import MAX_ITEMS, MAX_TEXT, DiskState, HostReport, UnitFault, UnitState
from cluster.pki.validity import read_validity
from cluster.process.systemd import failure_reason

UNIT_DIR = PurePosixPath("/etc/systemd/system")
SERVICES = (
    "etcd", "etcd-guard", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "containerd", "lease-guard",
    "kube-proxy", "cluster-dns", "cluster-ingress", "ingress-haproxy", "hanse-bird", "log-shipper",
    "hanse-node-exporter", "hanse-prometheus",
)  # fmt: skip
TASKS = ("etcd-snapshot", "etcd-defragment", "renew-certificates", "host-maintenance")
"""Each is a service with a timer."""
LEAST_FREE = 0.05
SETTLED_SECONDS = 25.0
"""How long a service must run after a crash. One that keeps crashing would otherwise look healthy between crashes."""
_LOCK = PurePosixPath("/run/hanse-provision.lock")
_DIRECTORIES = (
    settings.KUBERNETES_DIR,
    settings.KUBELET_DIR,
    settings.CONTAINERD_DIR,
    settings.ETCD_DATA_DIR,
    settings.SNAPSHOT_DIR,
    settings.POD_LOG_DIR,
)
_PROPERTIES = "--property=Id,ActiveState,StatusText,NRestarts,ActiveEnterTimestampMonotonic"


def survey(root: Path = Path("/"), *, may_write: bool = True) -> HostReport:
    """Return the host's report. `may_write` is false in a sandbox, where all disks seem to be read-only."""

    def path(absolute: PurePosixPath) -> Path:
        return root / absolute.relative_to("/")

    try:
        return HostReport(
            _unit_faults(path(UNIT_DIR)),
            _disk_faults([path(each) for each in _DIRECTORIES], may_write=may_write),
            dict(sorted(_expiring(path(settings.PKI_DIR)))[:MAX_ITEMS]),
            _is_locked(path(_LOCK)),
        )
    except (OSError, subprocess.SubprocessError) as error:
        return HostReport(error=str(error)[-MAX_TEXT:])


def _unit_faults(folder: Path) -> dict[str, UnitFault]:
    known = [*(f"{name}.service" for name in (*SERVICES, *TASKS)), *(f"{name}.timer" for name in TASKS)]
    if not (installed := [unit for unit in known if (folder / unit).exists()]):
        return {}
    argv = ["systemctl", "show", _PROPERTIES, *installed]
    shown = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=True, timeout=20).stdout
    units = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in shown.strip().split("\n\n")]
    return {unit["Id"].removesuffix(".service"): fault for unit in units if (fault := fault_of(unit, monotonic()))}


def fault_of(unit: Mapping[str, str], now: float) -> UnitFault | None:
    """Judge the properties that `systemctl show` prints. Pure."""
    state = unit["ActiveState"]
    if unit["Id"].removesuffix(".service") in TASKS:
        return UnitFault(UnitState.TASK_FAILED) if state == "failed" else None
    if state in ("inactive", "failed"):
        return UnitFault(UnitState.STOPPED)
    is_new = now - int(unit["ActiveEnterTimestampMonotonic"]) / 1e6 < SETTLED_SECONDS
    if state not in ("active", "reloading") or (is_new and int(unit.get("NRestarts", 0))):
        return UnitFault(UnitState.RESTARTING)
    why = failure_reason(unit.get("StatusText", ""))
    return UnitFault(UnitState.FAILING, why[:MAX_TEXT]) if why else None


def _disk_faults(directories: list[Path], *, may_write: bool) -> dict[str, DiskState]:
    """Return one fault for each disk, even if it is mounted in several places."""
    faults: dict[int, tuple[str, DiskState]] = {}
    for directory in (each.resolve() for each in directories if each.exists()):
        if state := DiskState.READ_ONLY if may_write and _refuses_writes(directory) else _shortage(directory):
            point = next(each for each in (directory, *directory.parents) if each.is_mount())
            if (device := directory.stat().st_dev) not in faults or state is DiskState.READ_ONLY:
                faults[device] = str(point), state
    return dict(faults.values())


def _refuses_writes(directory: Path) -> bool:
    """Open a file without a name. After an error, ext4 and XFS may keep their mount flags."""
    try:
        os.close(os.open(directory, os.O_TMPFILE | os.O_WRONLY, 0o600))
    except OSError as error:
        return error.errno in (errno.EROFS, errno.EIO, errno.EUCLEAN)
    return False


def _shortage(directory: Path) -> DiskState | None:
    usage = os.statvfs(directory)
    if usage.f_bavail < LEAST_FREE * usage.f_blocks:
        return DiskState.OUT_OF_SPACE
    return DiskState.OUT_OF_INODES if usage.f_favail < LEAST_FREE * usage.f_files else None


def _expiring(folder: Path) -> Iterator[tuple[str, int]]:
    for path in folder.rglob("*.crt"):
        with contextlib.suppress(FileNotFoundError, ValueError):  # the service that needs a damaged one fails
            if (life := read_validity(path.read_bytes())).warning(utc_now()):
                yield str(path.relative_to(folder).with_suffix("")), int(life.not_after.timestamp())


def _is_locked(path: Path) -> bool:
    """Look the lock up, because trying to take it could make a command fail."""
    if not path.exists():
        return False
    found = path.stat()
    file = f"{os.major(found.st_dev):02x}:{os.minor(found.st_dev):02x}:{found.st_ino}"
    return file in Path("/proc/locks").read_text().split()
