"""Find the package manager of a host."""

from cluster.maintenance.packages import apt, dnf
from cluster.maintenance.packages.model import PackageError, PackageManager, Shell

# Each family of distributions also packages the other's tool, so the program alone is not enough.
_DETECT = """
if [ -e /etc/debian_version ] && command -v apt-get >/dev/null; then echo apt
elif command -v dnf >/dev/null; then echo dnf
fi
"""


async def package_manager_of(shell: Shell) -> PackageManager:
    """Raises PackageError if the host has no supported package manager."""
    name = (await shell.run(["sh", "-c", _DETECT])).stdout.strip()
    if name == "apt":
        return apt
    if name == "dnf":
        return dnf
    raise PackageError(
        "cannot update the operating system",
        why="the host has neither apt nor dnf",
        next_step="Drain the Node with `kubectl drain`, update the host with its own tools, and uncordon the Node.",
    )
