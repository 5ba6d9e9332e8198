"""Lets an existing federation adopt the defaults of this release, and records the exceptions that it needs."""

import asyncio
from collections.abc import Sequence

from cluster.machinery.status_errors import ApiError
from federation.errors import FederateError, UnreachableError
from federation.host.fleet import Fleet, fleet
from federation.host.home import Home
from federation.host.lifecycle.new_defaults import exported_services, shared_keys
from federation.host.lifecycle.new_defaults.change import Change, Check
from federation.host.lifecycle.new_defaults.pod_security import privileged_namespaces
from federation.host.lifecycle.new_defaults.quotas import check_quotas
from federation.host.lifecycle.new_defaults.secret_users import check_secret_users
from federation.host.lifecycle.new_defaults.volumes import check_volumes

CHECKS: Sequence[Check] = (
    check_volumes,
    check_secret_users,
    check_quotas,
    privileged_namespaces,
    exported_services.check,
    shared_keys.check,
)


async def find_changes(members: Fleet) -> list[Change]:
    """Run all checks. Raises ApiError."""
    return [change for check in CHECKS for change in await check(members)]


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
