"""Checks of memory, CPUs and disks. Pure."""

from collections.abc import Iterator

from inventory.model import Role
from provisioner.preflight.model import WARNING, Finding, HostChecks, Subject

MIN_MEMORY = 900 * 1024**2  # bytes; a node's services use 300 MB, and a master's another 300 MB
MIN_AVAILABLE = 400 * 1024**2
MIN_FREE_STATE = 2 * 1024**3  # bytes below /var/lib: images, Pods' writable layers, etcd
MIN_FREE_INODES = 0.05
SLOW_FSYNC, UNUSABLE_FSYNC = 0.05, 1.0  # seconds; etcd recommends 10 ms and loses its leader at one second
REMOTE_FILESYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "9p", "fuse.sshfs", "ceph", "glusterfs")
LOAD_PER_CORE = 8.0

CHECKS = HostChecks()


@CHECKS.register(
    "memory.total", "the host has enough memory", f"Use a host with at least {MIN_MEMORY >> 20} MB.", by_facts=True
)
def _memory(subject: Subject) -> Iterator[str]:
    if subject.facts.memory < MIN_MEMORY:
        yield f"the host has only {subject.facts.memory >> 20} MB of memory"


@CHECKS.register("memory.available", "enough memory is available", "Stop the processes that use the memory.", WARNING)
def _available(subject: Subject) -> Iterator[str]:
    if not subject.is_installed and subject.examined["memory_available"] < MIN_AVAILABLE:
        yield f"only {subject.examined['memory_available'] >> 20} MB of memory is available"


@CHECKS.register(
    "memory.swap",
    "swap is off, or Pods can be kept from using it",
    "Run `swapoff -a` there and remove the swap entry from /etc/fstab, or boot with cgroup v2.",
    by_facts=True,
)
def _swap(subject: Subject) -> Iterator[str]:
    """On cgroup v2 the kubelet sets memory.swap.max to 0 for all Pods. cgroup v1 has no equivalent."""
    if subject.facts.swap and subject.facts.cgroup_version != 2 and subject.host.has(Role.NODE):
        yield "swap is enabled, and cgroup v1 cannot keep Pods from using it"


@CHECKS.register("cpu.cores", "a master has two cores", "Use a host with at least two cores.", WARNING)
def _cores(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.CONTROL_PLANE) and subject.examined["cpus"] < 2:
        yield "the control plane has only one core"


@CHECKS.register("cpu.load", "the CPU load is low", "Stop the processes that use the CPU.", WARNING)
def _load(subject: Subject) -> Iterator[str]:
    if subject.examined["load"] > LOAD_PER_CORE * subject.examined["cpus"]:
        yield f"the load average is {subject.examined['load']:.0f} on {subject.examined['cpus']} cores"


def _lack_of_space(folder: str, free: int, required: int) -> Iterator[Finding]:
    if free < required:
        yield Finding(f"{folder} has {free >> 20} MB free", f"Make {required >> 20} MB free in {folder}.")


def _require_space(name: str, folder: str, required: int) -> None:
    """A subdirectory of /var/lib may be a separate disk. Each disk is reported once."""

    @CHECKS.register(f"disk.{name}", f"{folder} has enough free space", "Free up disk space.", by_facts=True)
    def check(subject: Subject) -> Iterator[Finding]:
        free = subject.facts.free.get(folder, 0)
        is_same_disk = folder != "/var/lib" and free == subject.facts.free.get("/var/lib")
        if not is_same_disk and (folder != "/var/lib/etcd" or subject.host.has(Role.ETCD)):
            yield from _lack_of_space(folder, free, required)


_require_space("releases", "/opt/hanse/releases", 1024**3)  # two releases, so that an upgrade can be rolled back
_require_space("state", "/var/lib", MIN_FREE_STATE)
_require_space("containerd", "/var/lib/containerd", MIN_FREE_STATE)
_require_space("etcd", "/var/lib/etcd", 512 * 1024**2)


def _recommend_space(name: str, folder: str, required: int) -> None:
    @CHECKS.register(f"disk.{name}", f"{folder} has enough free space", "Free up disk space.", WARNING)
    def check(subject: Subject) -> Iterator[Finding]:
        return _lack_of_space(folder, subject.examined["free"][folder], required)


_recommend_space("log", "/var/log", 100 * 1024**2)
_recommend_space("run", "/run", 32 * 1024**2)
_recommend_space("tmp", "/tmp", 32 * 1024**2)  # noqa: S108 - only inspected


@CHECKS.register("disk.inodes", "enough inodes are free", "Delete files, or recreate the filesystem with more inodes.")
def _inodes(subject: Subject) -> Iterator[str]:
    for folder in ("/var/lib", "/var/lib/containerd", "/opt/hanse/releases"):
        if subject.examined["inodes"][folder] < MIN_FREE_INODES:
            yield f"{folder} has {subject.examined['inodes'][folder]:.0%} of its inodes left"
            return


@CHECKS.register("disk.fsync", "etcd's disk is fast", "Put /var/lib/etcd on a faster disk.", WARNING)
def _slow_fsync(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.ETCD) and SLOW_FSYNC < (seconds := subject.examined["fsync"] or 0) <= UNUSABLE_FSYNC:
        yield f"fsync in /var/lib/etcd takes {seconds * 1000:.0f} ms; etcd recommends 10 ms"


@CHECKS.register("disk.fsync-hopeless", "etcd's disk is usable", "Put /var/lib/etcd on a faster disk.")
def _unusable_fsync(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.ETCD) and (seconds := subject.examined["fsync"] or 0) > UNUSABLE_FSYNC:
        yield f"fsync in /var/lib/etcd takes {seconds:.1f} s; etcd would keep losing its leader"


@CHECKS.register("disk.etcd-written", "etcd's disk is writable", "Check the disk (`dmesg`, `df`).")
def _check_disk_writable(subject: Subject) -> Iterator[str]:
    if subject.host.has(Role.ETCD) and subject.examined["fsync"] is None:
        yield "cannot write to /var/lib/etcd"


@CHECKS.register(
    "disk.containerd-filesystem",
    "containerd's filesystem supports overlayfs",
    "Mount ext4 or xfs at /var/lib/containerd.",
)
def _runtime_filesystem(subject: Subject) -> Iterator[str]:
    kind = subject.examined["mounts"]["/var/lib/containerd"][0]
    if kind in ("overlay", "aufs", "tmpfs", *REMOTE_FILESYSTEMS):
        yield f"/var/lib/containerd is on {kind}, which cannot store overlayfs layers"


@CHECKS.register("disk.etcd-filesystem", "etcd's filesystem is durable", "Mount ext4 or xfs at /var/lib/etcd.")
def _etcd_filesystem(subject: Subject) -> Iterator[str]:
    kind = subject.examined["mounts"]["/var/lib/etcd"][0]
    if subject.host.has(Role.ETCD) and kind in ("tmpfs", "ramfs", *REMOTE_FILESYSTEMS):
        yield f"/var/lib/etcd is on {kind}, which does not store writes durably"


@CHECKS.register(
    "disk.data-directories",
    "the data directories can be mounted",
    "Unmount or empty the directory, or remove it from `data_directories` to use the disk that is mounted there.",
)
def _data_directories(subject: Subject) -> Iterator[str]:
    yield from subject.examined["mount_obstacles"]


@CHECKS.register(
    "disk.files",
    "the inventory's files replace no other files",
    "Remove it from the host, or choose another path in `files`.",
)
def _foreign_files(subject: Subject) -> Iterator[str]:
    for path in subject.examined["foreign_files"]:
        yield f"{path} already exists"
