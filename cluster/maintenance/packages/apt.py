"""The `PackageManager` for Debian and Ubuntu."""

import re
from collections.abc import Collection, Mapping, Sequence
from functools import partial

from cluster.maintenance.packages import apt_output
from cluster.maintenance.packages.commands import Tool
from cluster.maintenance.packages.model import (
    BOOT_TIME,
    REQUESTED,
    WITH_PROXY,
    Installed,
    MissingFix,
    Package,
    PackageError,
    Shell,
    Updates,
)

ADVICE = "Correct the host's /etc/apt or its packages (`apt-get check`, `dpkg --audit`)."
_TOOL = Tool(ADVICE)
_ENV = ("env", "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive", "APT_LISTCHANGES_FRONTEND=none")
_KEEP_CONFIGURATION = ("--force-confdef", "--force-confold")
"""Without these, dpkg asks about each configuration file that the administrator has changed."""
_APT = (
    *(*_ENV, *WITH_PROXY, "apt-get", "-q", "-y", "-oAPT::Get::AutomaticRemove=false"),
    *(f"-oDpkg::Options::={option}" for option in _KEEP_CONFIGURATION),
)
_INSTALL = ("--no-remove", "--only-upgrade", "install")
_DOWNLOADS = "/var/cache/apt"
_TEMPORARY_LISTS = "/var/lib/hanse/apt-lists"
_JOURNAL = "dpkg's database"
"""Stands for the packages of a run that was killed before dpkg had recorded their state."""
_STATUS = f"dpkg --print-architecture && dpkg-query --show --showformat='{apt_output.STATUS_FORMAT}'"
_HAS_JOURNAL = ("find", "/var/lib/dpkg/updates", "-name", "[0-9]*")
_REBOOT_DUE = rf"""
if [ -e /run/reboot-required ]; then echo {REQUESTED}; exit; fi
boot=@$({BOOT_TIME}) || exit 1
cd /var/lib/dpkg/info || exit 1
for name in $(find . -maxdepth 1 -name '*.list' -newermt "$boot" ! -newermt now -printf '%f\n' | sed 's/\.list$//'); do
    case $name in libc6 | libc6:* | systemd | dbus | dbus-broker | linux-image-* | *-microcode)
        if [ "$(dpkg-query -Wf '${{db:Status-Status}}' "$name")" = installed ]; then echo "$name"; exit; fi
    esac
done
"""
"""Prints why a reboot is required, or nothing. Minimal installations do not create /run/reboot-required."""


async def read_installed(shell: Shell) -> Installed:
    read = partial(_TOOL.read, shell, "list the installed packages")
    installed = apt_output.parse_installed(await read(["sh", "-c", _STATUS]))
    if not installed.unfinished and await read(_HAS_JOURNAL):
        return Installed(installed.versions, (_JOURNAL,))
    return installed


async def list_updates(
    shell: Shell, *, only_security: bool = False, refresh: bool = True, dry: bool = False
) -> Updates:
    options = [f"-o{place}={_TEMPORARY_LISTS}/" for place in ("Dir::State::Lists", "Dir::Cache")] if dry else []
    try:
        if dry:
            await shell.run(["mkdir", "-p", f"{_TEMPORARY_LISTS}/partial", f"{_TEMPORARY_LISTS}/archives/partial"])
        if refresh:
            await _TOOL.read(shell, "refresh the package indexes", [*_APT, *options, "--error-on=any", "update"])
        return await _Indexes(shell, options).updates(only_security=only_security)
    finally:
        if dry:
            await shell.run(["rm", "-rf", _TEMPORARY_LISTS])


class _Indexes:
    """Asks apt about the indexes that `options` select. It changes nothing."""

    def __init__(self, shell: Shell, options: Sequence[str]) -> None:
        self._shell, self._options = shell, options

    async def updates(self, *, only_security: bool) -> Updates:
        if only_security and not apt_output.has_security_source(await self._policy(())):
            raise PackageError(
                "cannot find the security updates",
                why="no package source has a suite whose name ends in -security",
                next_step="Add that source in the host's /etc/apt, or set `maintenance_window.updates` to `all`.",
            )
        versions = dict((await read_installed(self._shell)).versions)
        fixes = apt_output.parse_security_fixes(await self._policy(versions))
        offered = apt_output.parse_installations(await self._simulate("--with-new-pkgs", "upgrade"))
        upgrades = {package.name for package in offered if package.before}
        reasons = await self._obstacles({name: fixes[name] for name in fixes if name not in upgrades})
        wanted = (fixes.keys() - reasons.keys()) | (set() if only_security else upgrades)
        packages = apt_output.parse_installations(await self._simulate(*_INSTALL, *sorted(wanted))) if wanted else ()
        missing = tuple(MissingFix(name, versions[name], why) for name, why in sorted(reasons.items()))
        others = upgrades - {package.name for package in packages}
        return Updates(packages, frozenset(fixes.keys() - reasons.keys()), missing, len(others))

    async def _obstacles(self, kept_back: Mapping[str, bool]) -> dict[str, str]:
        """Return why these fixes cannot be installed. Some can if they are named, such as Ubuntu's phased updates."""
        held = (await self._read("apt-mark", "showhold")).split() if kept_back else []
        reasons = {}
        for name, is_candidate in kept_back.items():
            if name in held:
                reasons[name] = "it is held"
            elif not is_candidate:
                reasons[name] = "a pin in /etc/apt selects another version"
            elif why := await self._why_kept_back(name):
                reasons[name] = why
        return reasons

    async def _why_kept_back(self, name: str) -> str:
        done = await self._shell.run([*_APT, *self._options, "--simulate", "--only-upgrade", "install", name])
        if done.exit_code:
            unmet = re.search(r"^ \S+ : (.+)$", done.stdout, re.MULTILINE)
            return f"its dependencies cannot be met: {unmet[1]}" if unmet else "its dependencies cannot be met"
        removed = ", ".join(package.name for package in apt_output.parse_removals(done.stdout))
        return removed and f"it would remove {removed}"

    async def _policy(self, names: Collection[str]) -> str:
        return await self._read("apt-cache", *self._options, "policy", *names)

    async def _simulate(self, *arguments: str) -> str:
        return await _TOOL.read(self._shell, "list the updates", [*_APT, *self._options, "--simulate", *arguments])

    async def _read(self, *argv: str) -> str:
        return await _TOOL.read(self._shell, "list the sources of the updates", [*_ENV, *argv])


async def list_old_kernels(shell: Shell) -> tuple[Package, ...]:
    """Return those that `apt autoremove` would remove. It keeps the newest, and any that was installed by name."""
    read = partial(_TOOL.read, shell, "list the old kernels")
    unneeded = apt_output.parse_removals(await read([*_APT, "--simulate", "autoremove"]))
    running = (await read(["uname", "-r"])).strip()
    kernels = tuple(package for package in unneeded if apt_output.is_other_kernel(package.name, running))
    if not kernels:
        return ()
    # Modules that were built for these kernels go with them.
    removed = apt_output.parse_removals(await read([*_APT, "--simulate", *_arguments(kernels)]))
    return removed if {*removed} <= {*unneeded} else ()


async def download(shell: Shell, packages: Sequence[Package]) -> int:
    """Return the whole size of the packages, because dpkg unpacks each beside its old version."""
    await _TOOL.read(shell, "download the packages", [*_APT, "--download-only", *_arguments(packages)])
    show = [*_ENV, "apt-cache", "show", *(f"{package.name}={package.after}" for package in packages)]
    sizes = re.findall(r"^Installed-Size: (\d+)$", await _TOOL.read(shell, "read their sizes", show), re.MULTILINE)
    return 1024 * sum(map(int, sizes))


async def change(shell: Shell, packages: Sequence[Package]) -> None:
    """Also delete the downloads, which apt-get would keep until the disk is full."""
    what = "install packages" if packages[0].after else "remove old kernels"
    await _TOOL.change(shell, what, [*_APT, *_arguments(packages)])
    files = (f"{each.name.partition(':')[0]}_{each.after.replace(':', '%3a')}_*.deb" for each in packages if each.after)
    if tests := [word for file in files for word in ("-o", "-name", file)]:
        await _TOOL.read(shell, "delete the downloads", ["find", _DOWNLOADS, "(", *tests[1:], ")", "-delete"])


def _arguments(packages: Sequence[Package]) -> list[str]:
    """New packages are not named, so that apt marks them as dependencies, and can remove an old kernel later."""
    if not packages[0].after:
        return ["purge", *(package.name for package in packages)]
    return [*_INSTALL, *(f"{package.name}={package.after}" for package in packages if package.before)]


async def finish_interrupted(shell: Shell) -> None:
    """Let dpkg configure what is unpacked. apt then unpacks the rest, and supplies missing dependencies."""
    what = "finish an interrupted installation"
    try:
        await _TOOL.change(shell, what, [*_ENV, *WITH_PROXY, "dpkg", *_KEEP_CONFIGURATION, "--configure", "-a"])
    except PackageError:
        if not (await read_installed(shell)).unfinished:
            raise
    if (await read_installed(shell)).unfinished:
        await _TOOL.change(shell, what, [*_APT, "--fix-broken", "--no-remove", "install"])


async def reboot_due(shell: Shell) -> str:
    return (await _TOOL.read(shell, "check whether a reboot is required", ["sh", "-c", _REBOOT_DUE])).strip()
