"""Checks of memory, CPUs and disks. Pure."""

from collections.abc import Iterator

from inventory.model import Role
from provisioner.preflight.model import Check, Finding, Severity, Subject, unless

MIN_MEMORY = 900 * 1024**2  # bytes; a node's services use 300 MB, and a master's another 300 MB
MIN_AVAILABLE = 400 * 1024**2
MIN_FREE_STATE = 2 * 1024**3  # bytes below /var/lib: images, Pods' writable layers, etcd
NEEDED_SPACE = {
    "/opt/hanse/releases": 1024**3,  # two releases, so that an upgrade can be rolled back
    "/var/lib": MIN_FREE_STATE,
    "/var/lib/containerd": MIN_FREE_STATE,
    "/var/lib/etcd": 512 * 1024**2,
}
"""Required bytes, by directory. A subdirectory may be a separate disk."""
MIN_FREE_LOG = 100 * 1024**2
MIN_FREE_RUN = 32 * 1024**2
MIN_FREE_TMP = 32 * 1024**2
MIN_FREE_INODES = 0.05
SLOW_FSYNC, UNUSABLE_FSYNC = 0.05, 1.0  # seconds; etcd recommends 10 ms and loses its leader at one second
REMOTE_FILESYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "9p", "fuse.sshfs", "ceph", "glusterfs")
LOAD_PER_CORE = 8.0


def _space(folder: str) -> Check:
    def check(subject: Subject) -> Iterator[Finding]:
        if folder == "/var/lib/etcd" and not subject.host.has(Role.ETCD):
            return
        required, free = NEEDED_SPACE[folder], subject.facts.free.get(folder, 0)
        # Report each disk once.
        same = folder != "/var/lib" and free == subject.facts.free.get("/var/lib")
        if free < required and not same:
            yield Finding(f"{folder} has {free >> 20} MB free", f"Make {required >> 20} MB free in {folder}.")

    name = {"/opt/hanse/releases": "releases", "/var/lib": "state"}.get(folder, folder.rpartition("/")[2])
    return Check(f"disk.{name}", f"{folder} has enough free space", "Free up disk space.", host=check, by_facts=True)


def _small_space(name: str, folder: str, required: int) -> Check:
    def check(subject: Subject) -> Iterator[Finding]:
        free = subject.examined["free"][folder]
        if free < required:
            yield Finding(f"{folder} has {free >> 20} MB free", f"Make {required >> 20} MB free in {folder}.")

    return Check(f"disk.{name}", f"{folder} has enough free space", "Free up disk space.", Severity.WARNING, host=check)


def _inodes(subject: Subject) -> Iterator[str]:
    for folder in ("/var/lib", "/var/lib/containerd", "/opt/hanse/releases"):
        if subject.examined["inodes"][folder] < MIN_FREE_INODES:
            yield f"{folder} has {subject.examined['inodes'][folder]:.0%} of its inodes left"
            return


def _fsync(subject: Subject) -> float | None:
    latency = subject.examined["fsync"].get("/var/lib/etcd") if subject.host.has(Role.ETCD) else 0.0
    return None if latency is None else float(latency)


def _slow_fsync(subject: Subject) -> Iterator[str]:
    seconds = _fsync(subject)
    if seconds is not None and SLOW_FSYNC < seconds <= UNUSABLE_FSYNC:
        yield f"fsync in /var/lib/etcd takes {seconds * 1000:.0f} ms; etcd recommends 10 ms"


def _unusable_fsync(subject: Subject) -> Iterator[str]:
    seconds = _fsync(subject)
    if seconds is not None and seconds > UNUSABLE_FSYNC:
        yield f"fsync in /var/lib/etcd takes {seconds:.1f} s; etcd would keep losing its leader"


def _check_disk_writable(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.ETCD) and _fsync(subject) is None:
        yield "cannot write to /var/lib/etcd"


def _runtime_filesystem(subject: Subject) -> Iterator[str]:
    kind = subject.examined["mounts"]["/var/lib/containerd"][0]
    if kind in ("overlay", "aufs", "tmpfs", *REMOTE_FILESYSTEMS):
        yield f"/var/lib/containerd is on {kind}, which cannot store overlayfs layers"


def _etcd_filesystem(subject: Subject) -> Iterator[str]:
    kind = subject.examined["mounts"]["/var/lib/etcd"][0]
    if subject.host.has(Role.ETCD) and kind in ("tmpfs", "ramfs", *REMOTE_FILESYSTEMS):
        yield f"/var/lib/etcd is on {kind}, which does not store writes durably"


def _cores(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.CONTROL_PLANE) and subject.examined["cpus"] < 2:
        yield "the control plane has only one core"


def _load(subject: Subject) -> Iterator[str]:
    if subject.examined["load"] > LOAD_PER_CORE * subject.examined["cpus"]:
        yield f"the load average is {subject.examined['load']:.0f} on {subject.examined['cpus']} cores"


def _available(subject: Subject) -> Iterator[str]:
    if not subject.is_installed and subject.examined["memory_available"] < MIN_AVAILABLE:
        yield f"only {subject.examined['memory_available'] >> 20} MB of memory is available"


def _swap(subject: Subject) -> Iterator[str]:
    """On cgroup v2 the kubelet sets memory.swap.max to 0 for all Pods. cgroup v1 has no equivalent."""
    if subject.facts.swap and subject.facts.cgroup_version != 2 and subject.host.has(Role.NODE):
        yield "swap is enabled, and cgroup v1 cannot keep Pods from using it"


CHECKS: tuple[Check, ...] = (
    Check(
        "memory.total",
        "the host has enough memory",
        f"Use a host with at least {MIN_MEMORY >> 20} MB.",
        by_facts=True,
        host=lambda s: unless(s.facts.memory >= MIN_MEMORY, f"the host has only {s.facts.memory >> 20} MB of memory"),
    ),
    Check(
        "memory.available",
        "enough memory is available",
        "Stop the processes that use the memory.",
        Severity.WARNING,
        host=_available,
    ),
    Check(
        "memory.swap",
        "swap is off, or Pods can be kept from using it",
        "Run `swapoff -a` there and remove the swap entry from /etc/fstab, or boot with cgroup v2.",
        by_facts=True,
        host=_swap,
    ),
    Check("cpu.cores", "a master has two cores", "Use a host with at least two cores.", Severity.WARNING, host=_cores),
    Check("cpu.load", "the CPU load is low", "Stop the processes that use the CPU.", Severity.WARNING, host=_load),
    *(_space(folder) for folder in NEEDED_SPACE),
    _small_space("log", "/var/log", MIN_FREE_LOG),
    _small_space("run", "/run", MIN_FREE_RUN),
    _small_space("tmp", "/tmp", MIN_FREE_TMP),  # noqa: S108 - only inspected
    Check(
        "disk.inodes",
        "enough inodes are free",
        "Delete files, or recreate the filesystem with more inodes.",
        host=_inodes,
    ),
    Check(
        "disk.fsync", "etcd's disk is fast", "Put /var/lib/etcd on a faster disk.", Severity.WARNING, host=_slow_fsync
    ),
    Check("disk.fsync-hopeless", "etcd's disk is usable", "Put /var/lib/etcd on a faster disk.", host=_unusable_fsync),
    Check("disk.etcd-written", "etcd's disk is writable", "Check the disk (`dmesg`, `df`).", host=_check_disk_writable),
    Check(
        "disk.containerd-filesystem",
        "containerd's filesystem supports overlayfs",
        "Mount ext4 or xfs at /var/lib/containerd.",
        host=_runtime_filesystem,
    ),
    Check(
        "disk.etcd-filesystem",
        "etcd's filesystem is durable",
        "Mount ext4 or xfs at /var/lib/etcd.",
        host=_etcd_filesystem,
    ),
    Check(
        "disk.data-directories",
        "the data directories can be mounted",
        "Unmount or empty the directory, or remove it from `data_directories` to use the disk that is mounted there.",
        host=lambda subject: subject.examined["mount_obstacles"],
    ),
    Check(
        "disk.files",
        "the inventory's files replace no other files",
        "Remove it from the host, or choose another path in `files`.",
        host=lambda subject: [f"{path} already exists" for path in subject.examined["foreign_files"]],
    ),
)
