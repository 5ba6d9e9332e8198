"""apt and dpkg on a simulated host. It has one package, whose update takes time and requires a reboot."""

import asyncio
import time
from collections.abc import Sequence

from provisioner.execution import failpoints
from provisioner.transports.base import CommandResult
from tests.operators.simulated.world import REBOOT_REQUIRED, Host

_RUNNING = "/run/installation"
"""Has when the installation ends. A power cut removes it, and leaves the package half configured."""
_INSTALL_SECONDS = 20
_SOURCE = " 500 file:/archive probe-security/ Packages\n"


def is_installing(host: Host) -> bool:
    if _RUNNING in host.files and time.time() >= float(host.text(_RUNNING)):
        host.remove(_RUNNING)
        host.is_half_configured, host.files[REBOOT_REQUIRED] = False, b""
    return _RUNNING in host.files


def require_fit_to_reboot(host: Host) -> None:
    assert not is_installing(host), f"{host.name} reboots during an installation"
    assert not host.is_half_configured, f"{host.name} reboots with a half-configured package"


def start(host: Host, command: str) -> None:
    assert not is_installing(host), f"{host.name} runs two installations"
    assert ("--configure" if host.is_half_configured else "probe=2") in command
    host.has_update, host.is_half_configured = False, True
    host.files[_RUNNING] = str(time.time() + _INSTALL_SECONDS).encode()


async def wait(host: Host) -> CommandResult:
    failpoints.reach(f"installing {host.name}")
    while is_installing(host):  # noqa: ASYNC110
        await asyncio.sleep(1)
    return CommandResult(int(host.is_half_configured), "", "")


def status(host: Host) -> str:
    is_installing(host)
    return f"amd64\n{'iF' if host.is_half_configured else 'ii'} probe all {1 if host.has_update else 2}\n"


def apt(host: Host, arguments: Sequence[str]) -> CommandResult | str:
    if "update" in arguments and host.has_dead_repository:
        return CommandResult(100, "", "E: Failed to fetch file:/nowhere\n")
    if "policy" in arguments:
        table = f"probe:\n  Candidate: 2\n  Version table:\n     2 500\n       {_SOURCE} *** 1 100\n"
        return _SOURCE if arguments[-1] == "policy" else table * host.has_update
    is_listed = "--simulate" in arguments and "autoremove" not in arguments
    return "Inst probe [1] (2 local [all])\n" * (is_listed and host.has_update)
