"""Upgrades a federation's control plane. The caller holds the lock."""

import asyncio
from pathlib import Path

from cluster.machinery.status_errors import ApiError
from cluster.version import VERSION
from cluster.waiting import Wait
from federation.errors import FederateError
from federation.host.control_plane import client
from federation.host.home import Home
from federation.host.lifecycle.backups import backup
from federation.host.lifecycle.choose import deployment_of
from federation.host.lifecycle.deployment import Upgraded as Upgraded, UpgradeOptions as UpgradeOptions
from federation.host.lifecycle.new_defaults import record_before_restart
from federation.provisioning import ProgressCallback
from federation.upgrades.store_version import read_version

CONVERSION_SECONDS = 300.0


def needs_upgrade(home: Home, options: UpgradeOptions, report: ProgressCallback) -> bool:
    """Run the upgrade's checks, and return whether it would change anything. Raises FederateError."""
    return deployment_of(home, report).needs_upgrade(options)


def upgrade(home: Home, options: UpgradeOptions, report: ProgressCallback) -> Upgraded:
    """Back the federation up, then move it to the installed version of Hanse. Raises FederateError."""

    def prepare() -> Path:
        file = backup(home, None, report, options.password)
        if not options.back:
            record_before_restart(home)
        return file

    upgraded = deployment_of(home, report).upgrade(options, prepare)
    if not (options.back or options.release):  # another release may not write the record
        asyncio.run(_wait_for_conversion(home))
    return upgraded


async def _wait_for_conversion(home: Home) -> None:
    """Wait until the controller manager has converted the store, and so runs its controllers. Raises FederateError."""

    async def obstacle() -> str:
        try:
            is_converted = (await read_version(api)).version == VERSION
        except (ApiError, TimeoutError) as error:
            return str(error) or "a request timed out"
        return "" if is_converted else "no controller runs before that, so nothing fails over"

    async with client(home) as api:
        if why := await Wait(CONVERSION_SECONDS).last_obstacle(obstacle):
            raise FederateError(
                f"federation {home.name} has not converted its store to Hanse {VERSION}",
                why=why,
                next_step="Fix the error in the log of its controller manager, which keeps trying. Then run the same "
                "command again.",
            )
