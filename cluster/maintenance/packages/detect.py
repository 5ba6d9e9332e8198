"""Find the package manager of a host."""

from collections.abc import Callable

from cluster.maintenance.packages import apt, dnf
from cluster.maintenance.packages.model import PackageError, Shell
from cluster.maintenance.packages.update import HostPackages

# Each family of distributions also packages the other's tool, so the program alone is not enough.
_DETECT = """
if [ -e /etc/debian_version ] && command -v apt-get >/dev/null; then echo apt
elif command -v dnf >/dev/null; then echo dnf
fi
"""


async def packages_of(shell: Shell, report: Callable[[str], None] = lambda _: None) -> HostPackages:
    """`report` gets a line for each step. Raises PackageError if the host has no supported package manager."""
    name = (await shell.run(["sh", "-c", _DETECT])).stdout.strip()
    if name == "apt":
        return HostPackages(shell, apt, report)
    if name == "dnf":
        return HostPackages(shell, dnf, report)
    raise PackageError(
        "cannot update the operating system",
        why="the host has neither apt nor dnf",
        next_step="Drain the Node with `kubectl drain`, update the host with its own tools, and uncordon the Node.",
    )
