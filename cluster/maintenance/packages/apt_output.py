"""Parses the output of apt and dpkg in the C locale. Pure."""

import re

from cluster.maintenance.packages.model import Installed, Package

# Inst libc6 [2.36-9] (2.36-9+deb12u10 Debian:12.10/stable [amd64]); a new package has no version in brackets.
_INSTALLATION = re.compile(r"^Inst (\S+) (?:\[([^\]\s]+)\] )?\((\S+) ", re.MULTILINE)
_REMOVAL = re.compile(r"^(?:Remv|Purg) (\S+) \[([^\]\s]+)\]", re.MULTILINE)
# 500 http://deb.debian.org/debian-security bookworm-security/main amd64 Packages
_SECURITY_SOURCE = re.compile(r"^ +\d+ \S+ \S+-security/", re.MULTILINE)
_VERSION = re.compile(r"^(?: \*\*\* | {5})(\S+) -?\d+.*\n", re.MULTILINE)
_KERNEL = re.compile(r"^linux-[a-z-]+-(?:[\d.]+-[a-z]+-)?(\d+\.\d+\.\d+(?:-\d+(?![\d.]))?)")
STATUS_FORMAT = r"${db:Status-Abbrev} ${Package} ${Architecture} ${Version}\n"


def parse_installations(simulated: str) -> tuple[Package, ...]:
    """Parse the output of `apt-get --simulate`."""
    return tuple(Package(*fields) for fields in sorted(_INSTALLATION.findall(simulated)))


def parse_removals(simulated: str) -> tuple[Package, ...]:
    return tuple(Package(name, version, "") for name, version in sorted(_REMOVAL.findall(simulated)))


def parse_installed(status: str) -> Installed:
    """
    Parse the host's architecture, followed by a line in STATUS_FORMAT for each package.

    As in apt, a name includes the architecture only if that is a foreign one.
    """
    native, *rows = (line.split() for line in status.splitlines())
    versions, unfinished = set(), []
    for state, package, *fields in rows:
        if state[1] not in "nc" or "R" in state:  # the others are not installed, or only their configuration is
            architecture, version = (*fields, "", "")[:2]
            name = package if architecture in (*native, "all", "") else f"{package}:{architecture}"
            versions.add((name, version))
            unfinished += [name] * (state[1:] != "i")
    return Installed(frozenset(versions), tuple(unfinished))


def has_security_source(policy: str) -> bool:
    return bool(_SECURITY_SOURCE.search(policy))


def parse_security_fixes(policy: str) -> dict[str, bool]:
    """
    Return the installed packages in the output of `apt-cache policy` for which a security suite has a newer version.

    The value says whether apt's candidate has the fix. Versions are listed newest first. The candidate alone would not
    tell: Ubuntu's `-updates` can have a later version than the fix in `-security`, and a pin can select an earlier one.
    """
    _, *parts = re.split(r"^(\S+):\n", policy, flags=re.MULTILINE)
    fixes = {}
    for name, table in zip(parts[::2], parts[1::2], strict=True):
        head, *entries = _VERSION.split(table.rpartition("\n *** ")[0] + "\n")
        newer = entries[::2]
        if fixed := [at for at, sources in enumerate(entries[1::2]) if has_security_source(sources)]:
            fixes[name] = any(f"Candidate: {version}\n" in head for version in newer[: fixed[0] + 1])
    return fixes


def is_other_kernel(package: str, running: str) -> bool:
    """Return whether the package is part of another kernel than the one whose `uname -r` is `running`."""
    match = _KERNEL.match(package)
    return match is not None and not re.match(rf"{re.escape(match[1])}(?!\d)", running)
