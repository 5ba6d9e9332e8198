"""The `PackageManager` for the RHEL family. Package names include the architecture, as in `glibc.x86_64`."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from cluster.maintenance.packages.model import BOOT_TIME, WITH_PROXY, Output, Package, PackageError, Shell

# dnf continues on the next line after a long name.
_UPDATE = re.compile(r"^(?P<name>\S+\.\w+)\s+(?P<after>\S+-\S+)\s+\S+ *$", re.MULTILINE)
_DNF = (
    "env", "LC_ALL=C", *WITH_PROXY, "dnf",
    "--quiet", "--assumeyes", "--color=never", "--setopt=*.skip_if_unavailable=False",
)  # fmt: skip
_RPM_FORMAT = r"%{NAME}.%{ARCH} %|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE} %{INSTALLTIME}\n"
_TEMPORARY_CACHE = "/var/lib/hanse/dnf-cache"
_UPDATES_AVAILABLE = 100  # exit code of `dnf check-update`
_NEED_REBOOT = frozenset(
    {"kernel", "kernel-core", "kernel-rt", "kernel-uek", "glibc", "linux-firmware", "microcode_ctl", "systemd"}
    | {"dbus", "dbus-broker", "dbus-daemon"}
)
"""The list of `dnf needs-restarting -r`, a plugin that minimal installations lack, and Oracle's kernel."""


class Installed(NamedTuple):
    name: str
    version: str
    time: int


def parse_installed(output: str) -> list[Installed]:
    """Parse the output of the rpm query. The result is ordered by installation time; kernels occur several times."""
    rows = [line.split() for line in output.splitlines()]
    packages = [Installed(name, version.removeprefix("0:"), int(time)) for name, version, time in rows]
    return sorted(packages, key=lambda package: package.time)


def parse_updates(output: str, installed: Sequence[Installed]) -> tuple[Package, ...]:
    """Parse the output of `dnf check-update`, which omits excluded and version-locked packages."""
    before = {package.name: package.version for package in installed}
    matches = _UPDATE.finditer(output.partition("Obsoleting Packages")[0])
    after = {match["name"]: match["after"] for match in matches if not match["name"].endswith(".src")}
    return tuple(Package(name, before.get(name, ""), after[name]) for name in sorted(after))


async def list_updates(shell: Shell, *, dry: bool = False) -> tuple[Package, ...]:
    cache = [f"--setopt=cachedir={_TEMPORARY_CACHE}"] if dry else []
    try:
        return await _check_update(shell, *cache)
    finally:
        if dry:
            await shell.run(["rm", "-rf", _TEMPORARY_CACHE])


async def list_security_updates(shell: Shell) -> tuple[Package, ...]:
    """Raises PackageError if there are updates, but no advisories that tell which of them are security fixes."""
    if not await _check_update(shell):
        return ()
    done = await shell.run([*_DNF, "updateinfo", "list", "--all"])
    if done.exit_code:
        raise _failure(shell, "list the advisories", done)
    if not covers_base_system(done.stdout):
        raise PackageError(
            "cannot find the security updates",
            why="no repository has advisories for the kernel, the C library or systemd",
            next_step="Use repositories that publish advisories, or set `maintenance_window.updates` to `all`.",
        )
    return await _check_update(shell, "--security")


def covers_base_system(advisories: str) -> bool:
    """Read the output of `dnf updateinfo list`. An added repository can have advisories while the main one has none."""
    return any(word.rsplit("-", 2)[0] in _NEED_REBOOT for word in advisories.split())


async def _check_update(shell: Shell, *options: str) -> tuple[Package, ...]:
    done = await shell.run([*_DNF, *options, "--refresh", "check-update"])
    if done.exit_code not in (0, _UPDATES_AVAILABLE):
        raise _failure(shell, "refresh the package indexes", done)
    return parse_updates(done.stdout, await _installed(shell))


async def install(shell: Shell, packages: Sequence[Package]) -> None:
    """dnf also installs the new dependencies of these versions."""
    if not packages:
        return  # without arguments, dnf would upgrade everything
    wanted = []
    for package in packages:
        name, _, architecture = package.name.rpartition(".")
        wanted.append(f"{name}-{package.after}.{architecture}")
    done = await shell.run([*_DNF, "upgrade", *wanted], once=True)
    if done.exit_code:
        raise _failure(shell, "install packages", done)


async def is_installed(shell: Shell, packages: Sequence[Package]) -> bool:
    present = {(package.name, package.version) for package in await _installed(shell)}
    return all((package.name, package.after) in present for package in packages)


async def reboot_due(shell: Shell) -> str:
    done = await shell.run(["sh", "-c", BOOT_TIME])
    if done.exit_code:
        raise _failure(shell, "check whether a reboot is required", done)
    newer = (package.name.rpartition(".")[0] for package in await _installed(shell) if package.time > int(done.stdout))
    return next((name for name in newer if name in _NEED_REBOOT), "")


async def _installed(shell: Shell) -> list[Installed]:
    done = await shell.run(["rpm", "--query", "--all", f"--queryformat={_RPM_FORMAT}"])
    if done.exit_code:
        raise _failure(shell, "list the installed packages", done)
    return parse_installed(done.stdout)


def _failure(shell: Shell, what: str, done: Output) -> PackageError:
    return PackageError(
        f"cannot {what}",
        why=" / ".join(line.strip() for line in done.stderr.splitlines()[-3:]) or f"exit code {done.exit_code}",
        next_step="Correct the host's /etc/yum.repos.d or its packages (`dnf check`).",
    )
