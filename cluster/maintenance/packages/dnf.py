"""The `PackageManager` for the RHEL family. Package names include the architecture, as in `glibc.x86_64`."""

import datetime as dt
import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from cluster.clock import utc_now
from cluster.maintenance.packages.commands import Tool
from cluster.maintenance.packages.model import (
    BOOT_TIME,
    WITH_PROXY,
    Installed,
    MissingFix,
    Package,
    PackageError,
    Shell,
    Updates,
)

ADVICE = "Correct the host's /etc/yum.repos.d or its packages (`dnf check`)."
STALE_ADVISORIES = dt.timedelta(days=45)
"""The kernel alone has several advisories in this time."""
_TOOL = Tool(ADVICE)
# dnf continues on the next line after a long name.
_UPDATE = re.compile(r"^(?P<name>\S+\.\w+)\s+(?P<after>\S+-\S+)\s+\S+ *$", re.MULTILINE)
_ADVISORY_DATE = re.compile(r"^ *(?:Updated|Issued) *: (\d{4}-\d\d-\d\d)", re.MULTILINE)
_DNF = (
    "env", "LC_ALL=C", *WITH_PROXY, "dnf",
    "--quiet", "--assumeyes", "--color=never", "--setopt=*.skip_if_unavailable=False", "--setopt=exit_on_lock=False",
)  # fmt: skip
_UNRESTRICTED = ("--setopt=disable_excludes=all", "--disableplugin=versionlock")
_RPM_FORMAT = r"%{NAME}.%{ARCH} %|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE} %{INSTALLTIME}\n"
_TEMPORARY_CACHE = "/var/lib/hanse/dnf-cache"
_UPDATES_AVAILABLE = 100  # exit code of `dnf check-update`
_NEED_REBOOT = frozenset(
    {"kernel", "kernel-core", "kernel-rt", "kernel-uek", "glibc", "linux-firmware", "microcode_ctl", "systemd"}
    | {"dbus", "dbus-broker", "dbus-daemon"}
)
"""The list of `dnf needs-restarting -r`, a plugin that minimal installations lack, and Oracle's kernel."""


class Row(NamedTuple):
    name: str
    version: str
    time: int


def parse_rows(output: str) -> list[Row]:
    """Parse the output of the rpm query. The result is ordered by installation time; kernels occur several times."""
    rows = [line.split() for line in output.splitlines()]
    return sorted(
        (Row(name, version.removeprefix("0:"), int(time)) for name, version, time in rows), key=lambda row: row.time
    )


def parse_updates(output: str, rows: Sequence[Row]) -> tuple[Package, ...]:
    """Parse the output of `dnf check-update`, which omits excluded and version-locked packages."""
    before = {row.name: row.version for row in rows}
    matches = _UPDATE.finditer(output.partition("Obsoleting Packages")[0])
    after = {match["name"]: match["after"] for match in matches if not match["name"].endswith(".src")}
    return tuple(Package(name, before.get(name, ""), after[name]) for name in sorted(after))


async def read_installed(shell: Shell) -> Installed:
    """An interrupted update leaves both versions of a package. dnf knows which packages may have several."""
    rows = await _rows(shell)
    repeated = [name for name, count in Counter(row.name for row in rows).items() if count > 1]
    unfinished = ""
    if not all(name.startswith(("kernel", "gpg-pubkey")) for name in repeated):
        query = ("--disablerepo=*", "repoquery", "--duplicates", "--queryformat=%{name}.%{arch}\n")
        unfinished = await _TOOL.read(shell, "list the installed packages", [*_DNF, *query])
    return Installed(frozenset((row.name, row.version) for row in rows), tuple(sorted({*unfinished.split()})))


async def list_updates(
    shell: Shell, *, only_security: bool = False, refresh: bool = True, dry: bool = False
) -> Updates:
    cache, rows = [f"--setopt=cachedir={_TEMPORARY_CACHE}"] if dry else [], await _rows(shell)

    async def check(*options: str) -> tuple[Package, ...]:
        argv = [*_DNF, *cache, *options, "check-update"]
        output = await _TOOL.read(shell, "refresh the package indexes", argv, ok=(0, _UPDATES_AVAILABLE))
        return parse_updates(output, rows)

    try:
        offered = await check("--refresh" if refresh else "--cacheonly")
        fixes = await check("--cacheonly", "--security")
        names = frozenset(package.name for package in fixes)
        missing = [
            MissingFix(package.name, package.before, "it is excluded or version-locked")
            for package in await check("--cacheonly", "--security", *_UNRESTRICTED)
            if package.name not in names
        ]
        if not only_security:
            return Updates(offered, names, tuple(missing))
        if others := [package for package in offered if package.name not in names]:
            missing += await _possible_fixes(shell, cache, others)
        return Updates(fixes, names, tuple(missing), len(others))
    finally:
        if dry:
            await shell.run(["rm", "-rf", _TEMPORARY_CACHE])


async def _possible_fixes(shell: Shell, cache: Sequence[str], others: Sequence[Package]) -> list[MissingFix]:
    """
    Return the updates that may be security fixes, because the advisories are old. Raises PackageError without any.

    Only those for the base system count, because an added repository can have advisories while the main one has none.
    """
    argv = [*_DNF, *cache, "--cacheonly", "updateinfo", "info", "--all", *sorted(_NEED_REBOOT)]
    if not (dates := _ADVISORY_DATE.findall(await _TOOL.read(shell, "list the advisories", argv))):
        raise PackageError(
            "cannot find the security updates",
            why="no repository has advisories for the kernel, the C library or systemd",
            next_step="Use repositories that publish advisories, or set `maintenance_window.updates` to `all`.",
        )
    if utc_now().date() - dt.date.fromisoformat(max(dates)) < STALE_ADVISORIES:
        return []
    why = f"it may be a fix, because the advisories end on {max(dates)}; set `updates` to `all`"
    return [MissingFix(package.name, package.before, why) for package in others]


async def list_old_kernels(shell: Shell) -> tuple[Package, ...]:
    """Return none, because dnf removes the oldest when it installs a kernel."""
    return ()


async def download(shell: Shell, packages: Sequence[Package]) -> int:
    """Return 0, because rpm checks the space of each file system before it changes anything."""
    await _TOOL.read(shell, "download the packages", [*_DNF, "--downloadonly", *_arguments(packages)])
    return 0


async def change(shell: Shell, packages: Sequence[Package]) -> None:
    await _TOOL.change(shell, "install packages", [*_DNF, *_arguments(packages)])


def _arguments(packages: Sequence[Package]) -> list[str]:
    """dnf also installs the new dependencies of these versions."""
    parts = ((*package.name.rpartition("."), package.after) for package in packages)
    return ["upgrade", *(f"{name}-{version}.{architecture}" for name, _, architecture, version in parts)]


async def finish_interrupted(shell: Shell) -> None:
    """Install the newer version of each duplicate again, and remove the older one."""
    await _TOOL.change(shell, "finish an interrupted installation", [*_DNF, "remove", "--duplicates"])


async def reboot_due(shell: Shell) -> str:
    output = await _TOOL.read(shell, "check whether a reboot is required", ["sh", "-ec", f"{BOOT_TIME}; date +%s"])
    boot, now = map(int, output.split())
    newer = (row.name.rpartition(".")[0] for row in await _rows(shell) if boot < row.time <= now)
    return next((name for name in newer if name in _NEED_REBOOT), "")


async def _rows(shell: Shell) -> list[Row]:
    query = ["rpm", "--query", "--all", f"--queryformat={_RPM_FORMAT}"]
    return parse_rows(await _TOOL.read(shell, "list the installed packages", query))
