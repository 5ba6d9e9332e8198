"""What the package managers have in common."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from inventory.settings.proxy import ENVIRONMENT
from provisioner.transports.base import Transport

BOOT_TIME = 'date -d "$(LC_ALL=C TZ=UTC systemctl show --property=UserspaceTimestamp --value)" +%s'
"""Shell command that prints when systemd started. Before systemd 251, systemctl cannot print Unix time itself."""
WITH_PROXY = ("sh", "-c", f'set -a; [ ! -e {ENVIRONMENT} ] || . {ENVIRONMENT}; exec "$@"', "sh")
"""Runs the command that follows with the inventory's proxy, whose password therefore is in no command line."""


@dataclass(frozen=True, slots=True)
class Package:
    """A pending update. `before` is empty if the package is not installed yet."""

    name: str
    before: str
    after: str


class PackageManager(Protocol):
    """Implemented by the modules `apt` and `dnf`. All functions raise ProvisionError."""

    async def list_updates(self, transport: Transport, *, dry: bool = False) -> tuple[Package, ...]:
        """Refresh the package indexes and return the updates. A `dry` run uses a temporary copy of the indexes."""

    async def install(self, transport: Transport, packages: Sequence[Package]) -> None:
        """Install exactly these versions."""

    async def is_installed(self, transport: Transport, packages: Sequence[Package]) -> bool:
        """Return whether all packages are installed in these versions."""

    async def reboot_due(self, transport: Transport) -> str:
        """Return why the host must reboot, or an empty string."""
