"""Reboot a host and wait until it is back."""

import contextlib
from collections.abc import Awaitable, Callable

from cluster.maintenance.health import REBOOT_SECONDS
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.polling import still_pending
from provisioner.transports.base import Transport

TIMEOUT = REBOOT_SECONDS
_BOOT_ID = "/proc/sys/kernel/random/boot_id"


async def boot_id(transport: Transport) -> str:
    """Return the ID that changes with each boot. Raises HostUnreachableError."""
    return (await transport.run(["cat", _BOOT_ID])).stdout.strip()


async def start(transport: Transport) -> None:
    """Start the reboot. The connection may close before the command returns."""
    with contextlib.suppress(HostUnreachableError):
        done = await transport.run(["systemctl", "--no-block", "reboot"], once=True)
        done.checked("cannot reboot the host", "Reboot the host manually, then run again.", transport.host)


async def wait(host: str, before: str, read_boot_id: Callable[[], Awaitable[str]]) -> None:
    """
    Wait until the host reports a boot ID other than `before`.

    Args:
        host: The host's name.
        before: The boot ID before the reboot.
        read_boot_id: Connects and returns the boot ID. Raises HostUnreachableError while the host is down.

    Raises:
        ProvisionError: The host was not back within TIMEOUT.
    """

    async def why_not_back() -> str:
        try:
            return "it has not rebooted" if await read_boot_id() == before else ""
        except HostUnreachableError as error:
            return str(error)

    if why := await still_pending(why_not_back, TIMEOUT, again=0.5):
        raise ProvisionError(
            f"the host is not back {TIMEOUT:g} s after its reboot",
            why=why,
            next_step="Check its console. When it is reachable, run again.",
            host=host,
        )
