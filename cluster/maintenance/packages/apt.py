"""The `PackageManager` for Debian and Ubuntu."""

import re
from collections.abc import Sequence

from cluster.maintenance.packages.model import BOOT_TIME, WITH_PROXY, Package, PackageError, Shell

# Inst libc6 [2.36-9] (2.36-9+deb12u10 Debian:12.10/stable [amd64]); a new package has no version in brackets.
_LINE = re.compile(r"^Inst (?P<name>\S+) (?:\[(?P<before>[^\]\s]+)\] )?\((?P<after>\S+) ")
# 500 http://deb.debian.org/debian-security bookworm-security/main amd64 Packages
_SECURITY_SOURCE = re.compile(r"^ +\d+ \S+ \S+-security/", re.MULTILINE)
_APT = (
    "env", "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive", *WITH_PROXY, "apt-get", "-q", "-y",
    "-o", "DPkg::Lock::Timeout=60",
    "-o", "Dpkg::Options::=--force-confdef", "-o", "Dpkg::Options::=--force-confold",
)  # fmt: skip
"""Configuration files that the administrator has changed are kept."""
_TEMPORARY_LISTS = "/var/lib/hanse/apt-lists"
_REBOOT_DUE = rf"""
if [ -e /run/reboot-required ]; then echo required by a package; exit; fi
boot=@$({BOOT_TIME}) || exit 1
cd /var/lib/dpkg/info || exit 1
find . -maxdepth 1 \( -name 'libc6*.list' -o -name systemd.list -o -name dbus.list -o -name 'linux-image-*.list' \) \
    -newermt "$boot" | sed -n '1s,^\./\(.*\)\.list$,\1,p'
"""
"""Prints why a reboot is required, or nothing. Minimal installations do not create /run/reboot-required."""


def parse_simulation(simulated: str) -> tuple[Package, ...]:
    """Parse the output of `apt-get --simulate` in the C locale, which omits held packages."""
    matches = (_LINE.match(line) for line in simulated.splitlines())
    return tuple(
        sorted((Package(m["name"], m["before"] or "", m["after"]) for m in matches if m), key=lambda p: p.name)
    )


async def list_updates(shell: Shell, *, dry: bool = False) -> tuple[Package, ...]:
    options = [f"-o{place}={_TEMPORARY_LISTS}/" for place in ("Dir::State::Lists", "Dir::Cache")] if dry else []
    try:
        if dry:
            await shell.run(["mkdir", "-p", f"{_TEMPORARY_LISTS}/partial", f"{_TEMPORARY_LISTS}/archives/partial"])
        await _apt(shell, "refresh the package indexes", *options, "--error-on=any", "update")
        simulated = await _apt(shell, "list the updates", *options, "--simulate", "--with-new-pkgs", "upgrade")
    finally:
        if dry:
            await shell.run(["rm", "-rf", _TEMPORARY_LISTS])
    return parse_simulation(simulated)


def parse_security_fixes(policy: str) -> set[str]:
    """
    Return the packages in the output of `apt-cache policy` for which a security suite has a newer version.

    Versions are listed newest first, and `***` marks the installed one. The newest alone would not do: Ubuntu's
    `-updates` can have a later version than the fix in `-security`.
    """
    _, *parts = re.split(r"^(\S+):\n", policy, flags=re.MULTILINE)
    tables = zip(parts[::2], parts[1::2], strict=True)
    return {name for name, table in tables if _SECURITY_SOURCE.search(table.rpartition("\n *** ")[0])}


async def list_security_updates(shell: Shell) -> tuple[Package, ...]:
    """New packages are left out. apt installs those that the updates depend on, such as a kernel."""
    updates, policy = await list_updates(shell), ["env", "LC_ALL=C", "apt-cache", "policy"]
    if not _SECURITY_SOURCE.search(await _run(shell, "list the package sources", policy)):
        raise PackageError(
            "cannot find the security updates",
            why="no package source has a suite whose name ends in -security",
            next_step="Add that source in the host's /etc/apt, or set `maintenance_window.updates` to `all`.",
        )
    names = [package.name for package in updates]
    fixed = parse_security_fixes(await _run(shell, "list the sources of the updates", [*policy, *names]))
    return tuple(package for package in updates if package.name in fixed)


async def install(shell: Shell, packages: Sequence[Package]) -> None:
    """First finish any installation that an interrupted run left incomplete."""
    configure = ["env", "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive", "dpkg", "--configure", "-a"]
    await _run(shell, "finish an interrupted dpkg run", configure)
    wanted = [f"{package.name}={package.after}" for package in packages]
    await _apt(shell, "install packages", "--no-remove", "install", *wanted)
    if new := [package.name for package in packages if not package.before]:  # they are only dependencies
        await _run(shell, "mark new dependencies as automatically installed", ["apt-mark", "auto", *new])


async def is_installed(shell: Shell, packages: Sequence[Package]) -> bool:
    query = ["dpkg-query", "--show", "--showformat=${Package} ${Version} ${db:Status-Abbrev}\n"]
    done = await shell.run([*query, *(package.name for package in packages)])
    present = {tuple(line.split()[:3]) for line in done.stdout.splitlines()}
    return all((package.name.partition(":")[0], package.after, "ii") in present for package in packages)


async def reboot_due(shell: Shell) -> str:
    return (await _run(shell, "check whether a reboot is required", ["sh", "-c", _REBOOT_DUE])).strip()


async def _apt(shell: Shell, what: str, *arguments: str) -> str:
    return await _run(shell, what, [*_APT, *arguments], once=True)  # an interrupted dpkg needs repair, not a retry


async def _run(shell: Shell, what: str, argv: Sequence[str], *, once: bool = False) -> str:
    done = await shell.run(argv, once=once)
    if done.exit_code == 0:
        return done.stdout
    errors = [line for line in done.stderr.splitlines() if line.startswith(("E:", "dpkg:"))] or done.stderr.splitlines()
    raise PackageError(
        f"cannot {what}",
        why=" / ".join(errors[-3:]) or f"exit code {done.exit_code}",
        next_step="Correct the host's /etc/apt or its packages (`apt-get check`).",
    )
