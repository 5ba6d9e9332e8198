"""
Keep a kubelet from changing the machine that runs the tests.

Upstream's kubelet writes kernel tunables and fixed paths such as /var/log/containers, and it deletes Pod cgroups that
it does not know.
"""

import shlex
from pathlib import Path

from cluster.kubelet.resources.cgroups import CgroupTree

TUNABLES = (
    "vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)  # fmt: skip
SHARED_DIRECTORIES = ("/var/lib", "/var/log", "/run")
_COVER = """
set -e
cover() { target=$1; shift; mount --make-private "$(findmnt -fno TARGET -T "$target")"; mount -n "$@" "$target"; }
"""


def in_private_mounts(command: list[str], directory: Path) -> list[str]:
    """
    Return a command that runs `command` with private copies of the tunables and empty shared directories.

    Other mounts keep their propagation, so containerd sees the volumes that the kubelet mounts in a shared directory.
    """
    lines = [_COVER]
    for tunable in TUNABLES:
        copy = directory / tunable.replace("/", ".")
        copy.write_text(Path("/proc/sys", tunable).read_text())
        lines.append(f"cover /proc/sys/{tunable} --bind {shlex.quote(str(copy))}")
    lines += [f"cover {shared} -t tmpfs tmpfs" for shared in SHARED_DIRECTORIES]
    script = "\n".join([*lines, 'exec "$@"'])
    return ["unshare", "--mount", "--propagation=unchanged", "sh", "-c", script, "sh", *command]


def create_cgroup_root(root: str) -> None:
    """Create the cgroup that holds `kubepods`. Upstream's kubelet requires it to exist."""
    CgroupTree(root=root).ensure_tier("", {})
