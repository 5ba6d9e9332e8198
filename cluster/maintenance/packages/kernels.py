"""Compares the running kernel with the installed ones. Pure."""

import re
from typing import NamedTuple

from cluster.maintenance.packages.model import Installed, MissingFix

_DEB = re.compile(r"linux-image-(?:unsigned-)?((\d[^-]*(?:-\d[^-]*)?)-(.+?))(?:-unsigned)?")
_RPM = re.compile(r"(kernel(?:-uek|-rt)?-core)\.(\w+)")


class Kernel(NamedTuple):
    order: tuple[int, ...]
    release: str
    """What `uname -r` prints while it runs."""
    flavor: str
    package: str
    version: str


def kernels_in(installed: Installed) -> list[Kernel]:
    """Return the installed kernels, oldest first."""
    kernels = []
    for name, version in installed.versions:
        if match := _DEB.fullmatch(name):
            kernels.append(Kernel(_numbers(match[2]), match[1], match[3], name, version))
        elif match := _RPM.fullmatch(name):
            kernels.append(Kernel(_numbers(version), f"{version}.{match[2]}", match[1], name, version))
    return sorted(kernels)


def passed_over(kernels: list[Kernel], running: str) -> tuple[MissingFix, ...]:
    """Return the newest kernel of the running one's flavor, if the host has booted another."""
    flavors = {kernel.flavor for kernel in kernels if kernel.release == running}
    newest = [kernel for kernel in kernels if kernel.flavor in flavors][-1:]
    reason = f"the host has booted the older kernel {running}"
    return tuple(MissingFix(kernel.package, kernel.version, reason) for kernel in newest if kernel.release != running)


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
