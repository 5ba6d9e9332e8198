"""What the package managers have in common."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

_PROXY = "/etc/kubernetes/proxy.env"
BOOT_TIME = 'echo "$(($(sed -n "s/^btime //p" /proc/stat) + $(cut -d" " -f22 /proc/1/stat) / $(getconf CLK_TCK) + 1))"'
"""
Shell command that prints when systemd started, in Unix time.

It counts back from the current time. systemd's own timestamp is from before the clock was corrected, and is years too
early on a host without a hardware clock.
"""
REQUESTED = "required by a package"
"""The reason for a reboot while /run/reboot-required exists."""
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
    """A pending change. `before` is empty if the package is not installed yet, and `after` if it is removed."""

    name: str
    before: str
    after: str


@dataclass(frozen=True, slots=True)
class MissingFix:
    """A security fix that is not installed."""

    package: str
    version: str
    """The installed version, which lacks the fix."""
    reason: str

    def __str__(self) -> str:
        return f"{self.package} ({self.reason})"


@dataclass(frozen=True, slots=True)
class Installed:
    """The state of a host's package database."""

    versions: frozenset[tuple[str, str]]
    """The name and the version of each package. dnf keeps several versions of the kernel."""
    unfinished: tuple[str, ...] = ()
    """The packages whose installation or removal has begun and not ended."""

    def lacks(self, package: Package) -> bool:
        """Return whether the change has not been made, and no other has taken its place."""
        is_as_before = not package.before or (package.name, package.before) in self.versions
        return is_as_before and not (package.after and (package.name, package.after) in self.versions)


@dataclass(frozen=True, slots=True)
class Updates:
    """What the package indexes offer."""

    packages: tuple[Package, ...] = ()
    """The updates that were asked for and can be installed, with their new dependencies."""
    fixes: frozenset[str] = frozenset()
    """The names of those that are security fixes."""
    missing_fixes: tuple[MissingFix, ...] = ()
    """The security fixes that cannot be installed."""
    others: int = 0
    """How many updates were not asked for, because they are not security fixes."""


class PackageManager(Protocol):
    """Implemented by the modules `apt` and `dnf`. All functions raise PackageError. `update.py` puts them in order."""

    ADVICE: str
    """What to do about an error."""

    async def read_installed(self, shell: Shell) -> Installed: ...

    async def list_updates(
        self, shell: Shell, *, only_security: bool = False, refresh: bool = True, dry: bool = False
    ) -> Updates:
        """Return the updates. A `dry` run refreshes a temporary copy of the package indexes."""

    async def list_old_kernels(self, shell: Shell) -> tuple[Package, ...]:
        """Return the removals of the kernels that are no longer needed. The running kernel is never among them."""

    async def download(self, shell: Shell, packages: Sequence[Package]) -> int:
        """Download the packages. Return the bytes to keep free in /usr, or 0 if the installation checks that first."""

    async def change(self, shell: Shell, packages: Sequence[Package]) -> None:
        """Install exactly these versions, or else remove these packages. A lost connection does not stop it."""

    async def finish_interrupted(self, shell: Shell) -> None:
        """Complete the installation of the unfinished packages."""

    async def reboot_due(self, shell: Shell) -> str:
        """Return why the host must reboot, or an empty string."""
