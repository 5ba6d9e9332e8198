"""Find the package manager of a host."""

from provisioner.errors import HostUnfitError
from provisioner.operations.packages import apt, dnf
from provisioner.operations.packages.model import PackageManager
from provisioner.transports.base import Transport

# Each family of distributions also packages the other's tool, so the program alone is not enough.
_DETECT = """
if [ -e /etc/debian_version ] && command -v apt-get >/dev/null; then echo apt
elif command -v dnf >/dev/null; then echo dnf
fi
"""


async def package_manager_of(transport: Transport) -> PackageManager:
    """Raises HostUnfitError if the host has no supported package manager."""
    name = (await transport.run(["sh", "-c", _DETECT])).stdout.strip()
    if name == "apt":
        return apt
    if name == "dnf":
        return dnf
    raise HostUnfitError(
        "cannot update the operating system",
        why="the host has neither apt nor dnf",
        next_step="Drain the Node with `kubectl drain`, update the host with its own tools, and uncordon the Node.",
        host=transport.host,
    )
