"""
Clean a host whose cluster is being removed, in two steps: before and after the playbook that removes the roles' files.

    end     Kill containers, and remove mounts, interfaces, addresses and nftables rules. The units are already stopped.
    remove  Delete the services' data, the releases and the users.

This script runs on the host and needs only the standard library of Python 3.9. It can be repeated after an interruption
at any point. It leaves containers and data alone if nothing was installed, or if the host lacks their role: they
belong to other software. It prints a line for each directory that it keeps because other software uses it too.

The arguments are the step, the API's virtual address, the roles separated by commas, and the bind mounts.
"""

import contextlib
import fcntl
import glob
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterable

RECORDS = "/var/lib/hanse/files"
"""Exists from the first file that is installed until the last step of the removal."""
RELEASE = "/opt/hanse/current"
DEVICES = ("hanse-vxlan", "hanse-dns0", "hanse-bgp")
USERS = (
    "hanse-etcd",
    "hanse-ca",
    "hanse-control",
    "hanse-federation",
    "hanse-dns",
    "hanse-ingress",
    "hanse-prometheus",
    "hanse-controller-manager",
    "hanse-scheduler",
    "hanse-ingress-controller",
)
BTRFS_VOLUMES = "volumes/.btrfs"
MOUNTED = (
    "/run/netns/cni-",
    "/run/containerd/",
    "/var/lib/kubelet/",
    "/var/lib/containerd/",
    f"/var/lib/hanse/{BTRFS_VOLUMES}",
)
DELETE_SUBVOLUME, SUBVOLUME_INODE = 0x5000940F, 256
FOLDERS = (
    "/opt/hanse",
    "/run/hanse",
    "/run/hanse-etcd-guard",
    "/run/hanse-ingress",
    "/run/hanse-lease-guard",
    "/run/hanse-packages",
    "/var/lib/hanse",
    "/var/lib/hanse-federation",
    "/var/lib/hanse-federation-dns",
    "/var/lib/hanse-federation-moves",
    "/var/log/hanse",
)
"""Directories that only Hanse uses."""
DATA = {
    "etcd": ("/var/lib/etcd",),
    "node": (
        "/run/containerd",
        "/run/nri",
        "/var/lib/cni/results",
        "/var/lib/containerd",
        "/var/lib/kubelet",
        "/var/log/containers",
        "/var/log/pods",
    ),
}
"""By role, the directories that other software also uses. They are emptied, and removed unless they are mounted."""
CONTAINERD_STORE = "/lib/containerd"
"""The end of the path of the directory in which every containerd keeps its images and containers, also Docker's."""
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
SHARED = ("/etc/kubernetes",)
SHARED_ON_NODES = (
    "/etc/cni/net.d",
    "/etc/cni",
    "/etc/containerd",
    "/opt/containerd/bin",
    "/opt/containerd/lib",
    "/opt/containerd",
    "/var/lib/cni",
)
"""Directories that are removed only if they are empty."""
FILES = (
    "/etc/cni/net.d/10-hanse.conflist",
    "/run/hanse-provision.lock",  # the provisioner holds it until its connection closes
)
CGROUPS = "/sys/fs/cgroup"
KILL_TIMEOUT = 10.0  # seconds for killed processes to exit


def container_cgroups() -> "list[str]":
    """Return the cgroups of Pods in all hierarchies, deepest first."""
    cgroups = []
    for top in glob.glob(f"{CGROUPS}/kubepods*") + glob.glob(f"{CGROUPS}/*/kubepods*"):
        cgroups += [folder for folder, _, _ in os.walk(top, topdown=False)]
    return cgroups


def container_processes() -> "set[int]":
    """Return the processes of Pods and the shims, which outlive containerd by design."""
    pids = set()
    for group in container_cgroups():
        with contextlib.suppress(OSError), open(f"{group}/cgroup.procs") as file:
            pids |= {int(line) for line in file}
    for process in glob.glob("/proc/[0-9]*"):
        with contextlib.suppress(OSError):  # the process has exited
            if os.readlink(f"{process}/exe").startswith("/opt/hanse/") and "containerd-shim" in os.readlink(
                f"{process}/exe"
            ):
                pids.add(int(process.rpartition("/")[2]))
    return pids


def thaw_containers() -> None:
    """Thaw the Pods that fencing has paused. With cgroup v1, a killed process ends only then."""
    for group in container_cgroups():
        if os.path.exists(state := f"{group}/freezer.state"):
            with contextlib.suppress(OSError), open(state, "w") as file:  # the cgroup may be gone
                file.write("THAWED")


def kill_containers() -> None:
    deadline = time.monotonic() + KILL_TIMEOUT
    while left := container_processes():
        for process in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
        thaw_containers()
        if time.monotonic() > deadline:
            raise SystemExit(f"container processes {sorted(left)} did not exit")
        time.sleep(0.05)
    if os.path.isdir(f"{CGROUPS}/kubepods.slice"):
        subprocess.run(["systemctl", "stop", "kubepods.slice"], check=True)
    for properties in glob.glob("/run/systemd/system.control/kubepods*.slice.d"):
        shutil.rmtree(properties)
    for group in container_cgroups():
        with contextlib.suppress(OSError):  # a cgroup that is briefly busy is empty and harmless
            os.rmdir(group)


def mount_points(prefixes: "Iterable[str]") -> "list[str]":
    """Return the mount points that start with one of the prefixes, newest first. A path can hold any byte."""
    resolved = tuple(os.path.join(os.path.realpath(folder), name) for folder, name in map(os.path.split, prefixes))
    with open("/proc/mounts", "rb") as file:
        escaped = [os.fsdecode(line.split(b" ")[1]) for line in file]
    paths = (re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), path) for path in reversed(escaped))
    return [path for path in paths if path.startswith(resolved)]


def unmount() -> None:
    for path in mount_points(MOUNTED):
        # This fails for a mount that went with its parent or its peer. remove_files() reports those that remain.
        subprocess.run(["umount", "--lazy", path], check=False)


def remove_network_namespaces() -> None:
    for path in glob.glob("/run/netns/cni-*"):
        os.unlink(path)
    with contextlib.suppress(OSError):
        os.rmdir("/run/netns")


def remove_network(address: str, *, is_node: bool) -> None:
    """Remove the API's virtual address, and a node's nftables rules and interfaces, with the release's programs."""
    proxy = f"{RELEASE}/bin/kube-proxy"
    if not os.path.exists(proxy):
        return  # no service has run, or an earlier run has already removed the release
    environment = {**os.environ, "PATH": f"{RELEASE}/bin:{os.environ.get('PATH', '')}"}
    if not os.path.exists(f"{RELEASE}/runtime"):  # releases until 0.1.0 use the host's dynamic loader
        environment["LD_LIBRARY_PATH"] = f"{RELEASE}/lib"

    def run(*argv: str) -> str:
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise SystemExit(f"`{' '.join(argv)}` failed: {done.stderr.strip()[-300:]}")
        return done.stdout

    if is_node:
        run(proxy, "--cleanup")
        for device in DEVICES:
            if os.path.exists(f"/sys/class/net/{device}"):
                run("ip", "link", "delete", device)
    for link in json.loads(run("ip", "-json", "address")):
        if address and any(known.get("local") == address for known in link["addr_info"]):
            run("ip", "address", "delete", address, "dev", link["ifname"])


def remove_subvolumes(folder: str) -> None:
    """On a Btrfs disk, the instant copies are read-only subvolumes, whose files cannot be deleted one by one."""
    for entry in list(os.scandir(folder)) if os.path.isdir(folder) else ():
        if not entry.is_dir(follow_symlinks=False):
            continue
        if entry.stat(follow_symlinks=False).st_ino != SUBVOLUME_INODE:
            remove_subvolumes(entry.path)
            continue
        parent = os.open(folder, os.O_RDONLY)
        with contextlib.suppress(OSError):  # it contains other subvolumes, so it is a writable one
            fcntl.ioctl(parent, DELETE_SUBVOLUME, bytearray(8) + os.fsencode(entry.name).ljust(4088, b"\0"))
        os.close(parent)


def empty(folder: str) -> None:
    """Delete the contents of a directory. It may be a mount point or a link, which its owner keeps."""
    for entry in list(os.scandir(folder)) if os.path.isdir(folder) else ():
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path)
        else:
            os.unlink(entry.path)


def sync_file_systems(folders: "Iterable[str]") -> None:
    """Keep a power cut from undoing the deletions in these directories."""
    for folder in {os.stat(folder).st_dev: folder for folder in folders if os.path.isdir(folder)}.values():
        subprocess.run(["sync", "-f", folder], check=True)


def remove_files(roles: "Collection[str]") -> None:
    own = [folder for role in roles for folder in DATA.get(role, ())]
    if other := shutil.which("containerd", path=SYSTEM_PATH):
        for folder in [folder for folder in own if folder.endswith(CONTAINERD_STORE)]:
            print(f"kept {folder}, because {other} uses it too")  # noqa: T201 - the provisioner reads stdout
            own.remove(folder)
    data_folders = own if os.path.isdir(RECORDS) else []
    if mounted := mount_points(f"{folder}/" for folder in (*data_folders, *FOLDERS)):
        raise SystemExit(f"{mounted[0]!r} is still mounted; unmount it, so that its files are not deleted")
    # The data goes first: once RECORDS is deleted, a repeated run would take it for another program's.
    for folder in data_folders:
        empty(folder)
    sync_file_systems(data_folders)
    for folder in FOLDERS:
        remove_subvolumes(f"{folder}/{BTRFS_VOLUMES}")
        empty(folder)
    for path in FILES:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)
    sync_file_systems((*FOLDERS, *map(os.path.dirname, FILES)))
    for folder in (*own, *FOLDERS, *SHARED, *(SHARED_ON_NODES if "node" in roles else ())):
        with contextlib.suppress(OSError):  # it contains other files, is a mount point or a link, or does not exist
            os.rmdir(folder)


def unmount_data_directories(mounts: "list[str]") -> None:
    """Undo the bind mounts, given as TARGET=SOURCE. The operator's directories stay."""
    for target, _, source in (mount.partition("=") for mount in mounts):
        if os.path.isdir(source) and os.path.isdir(target) and os.path.samefile(source, target):
            subprocess.run(["umount", target], check=True)
            with contextlib.suppress(OSError):  # it contains other files
                os.rmdir(target)


def remove_users() -> None:
    with open("/etc/passwd") as file:
        known = {line.partition(":")[0] for line in file}
    for user in known.intersection(USERS):
        done = subprocess.run(["userdel", user], check=False, capture_output=True, text=True)
        if done.returncode:
            raise SystemExit(f"userdel {user} failed: {done.stderr.strip()}")


def main() -> None:
    os.environ["PATH"] = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"
    step, address, roles = sys.argv[1], sys.argv[2], sys.argv[3].split(",")
    if step == "remove":
        remove_files(roles)
        unmount_data_directories(sys.argv[4:])
        remove_users()
    elif os.path.isdir(RECORDS):
        if "node" in roles:
            kill_containers()
            unmount()
            remove_network_namespaces()
        remove_network(address, is_node="node" in roles)


if __name__ == "__main__":
    main()
