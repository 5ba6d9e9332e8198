"""What the package managers have in common."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

PATCHED = "/var/lib/hanse/patched"
"""Has the time at which Hanse last brought the host's packages up to date."""
_PROXY = "/etc/kubernetes/proxy.env"
BOOT_TIME = 'date -d "$(LC_ALL=C TZ=UTC systemctl show --property=UserspaceTimestamp --value)" +%s'
"""Shell command that prints when systemd started. Before systemd 251, systemctl cannot print Unix time itself."""
WITH_PROXY = ("sh", "-c", f'set -a; [ ! -e {_PROXY} ] || . {_PROXY}; exec "$@"', "sh")
"""Runs the command that follows with the inventory's proxy, whose password therefore is in no command line."""


class PackageError(Exception):
    def __init__(self, what: str, *, why: str, next_step: str) -> None:
        super().__init__(f"{what}: {why.rstrip('.')}. {next_step}")
        self.what, self.why, self.next_step = what, why, next_step


class Output(Protocol):
    @property
    def exit_code(self) -> int: ...
    @property
    def stdout(self) -> str: ...
    @property
    def stderr(self) -> str: ...


class Shell(Protocol):
    async def run(self, argv: Sequence[str], *, once: bool = False) -> Output:
        """Run a command as root on the host, over SSH or locally. With `once`, a lost connection does not repeat it."""


@dataclass(frozen=True, slots=True)
class Package:
    """A pending update. `before` is empty if the package is not installed yet."""

    name: str
    before: str
    after: str


class PackageManager(Protocol):
    """Implemented by the modules `apt` and `dnf`. All functions raise PackageError."""

    async def list_updates(self, shell: Shell, *, dry: bool = False) -> tuple[Package, ...]:
        """Refresh the package indexes and return the updates. A `dry` run uses a temporary copy of the indexes."""

    async def list_security_updates(self, shell: Shell) -> tuple[Package, ...]:
        """Like `list_updates`, but return only the packages for which the distribution has a security fix."""

    async def install(self, shell: Shell, packages: Sequence[Package]) -> None:
        """Install exactly these versions."""

    async def is_installed(self, shell: Shell, packages: Sequence[Package]) -> bool:
        """Return whether all packages are installed in these versions."""

    async def reboot_due(self, shell: Shell) -> str:
        """Return why the host must reboot, or an empty string."""


async def record_patched(shell: Shell) -> None:
    done = await shell.run(["sh", "-c", f"date -u +%FT%TZ > {PATCHED}"])
    if done.exit_code:
        raise PackageError(f"cannot write {PATCHED}", why=done.stderr.strip(), next_step="Check the host's disk.")
