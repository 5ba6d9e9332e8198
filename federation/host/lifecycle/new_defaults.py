"""Runs the checks of federation/upgrades/steps.py for `federate upgrade`, and records their settings."""

import asyncio
from collections.abc import Iterable

from cluster.machinery.status_errors import ApiError
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.host.fleet import fleet
from federation.host.home import Home
from federation.membership.fleet import Fleet
from federation.upgrades.change import Change
from federation.upgrades.steps import STEPS


async def find_changes(members: Fleet) -> list[Change]:
    """Run all checks. Raises ApiError."""
    return [change for step in STEPS for check in step.checks for change in await check(members)]


def require_no_obstacle(changes: Iterable[Change]) -> None:
    """Raise WrongInputError if a check has found something that must end before the upgrade."""
    if obstacles := [change.text for change in changes if change.is_obstacle]:
        raise WrongInputError("nothing was upgraded", why=" ".join(obstacles), next_step="Then run the command again.")


async def record_changes(members: Fleet, *, is_upgraded: bool) -> list[str]:
    """Run all checks, write the settings that can be written now, and return the text of each. Raises ApiError."""
    recorded = []
    for change in await find_changes(members):
        if change.record is not None and (is_upgraded or not change.needs_release):
            await change.record()
            recorded.append(change.text)
    return recorded


def record_before_restart(home: Home) -> None:
    """Record the exceptions, so that the new controllers start with them. Raises FederateError."""
    try:
        asyncio.run(_record(home, is_upgraded=False))
    except UnreachableError:
        return  # the plan has said so, and the upgrade may be the repair


def record_after_restart(home: Home) -> list[str]:
    """Record the rest, and return the text of each. Raises FederateError."""
    return asyncio.run(_record(home, is_upgraded=True))


async def _record(home: Home, *, is_upgraded: bool) -> list[str]:
    async with fleet(home) as members:
        try:
            return await record_changes(members, is_upgraded=is_upgraded)
        except (ApiError, TimeoutError) as error:
            raise FederateError(
                f"federation {home.name} has not adopted the new defaults",
                why=str(error) or "a request timed out",
                next_step="Run the same command again.",
            ) from error
