"""Decides whether a federation may register a cluster that another one has marked, and transfers the cluster."""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.leases import fences, maintenance
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.maintenance import permission
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.membership.ownership.mark import RELEASED_UNTIL, Mark, federation_id, read_mark, write_mark
from federation.membership.tokens import ACCOUNT

CONFLICT_RETRIES = 5
RELEASE_PERIOD = timedelta(hours=1)
"""A federation that still runs after this time was not destroyed, and marks its members again."""


class ClaimError(Exception):
    """The cluster belongs to another federation. The message gives the next step."""


@dataclass(frozen=True, slots=True)
class Claim:
    """A federation's request for a cluster."""

    name: str = ""
    """The federation's name."""
    take_over: bool = False
    warn: Callable[[str], None] = lambda _: None


NO_CLAIM = Claim()


async def check_claim(federation: ApiClient, member: ApiClient, claim: Claim, *, is_member: bool) -> tuple[Mark, Mark]:
    """
    Return the cluster's present mark and the one that joining gives it. Raises ClaimError or ApiError.

    A federation with the same name is taken to be the predecessor of this one, whose store was lost.
    """
    own, present = await federation_id(federation), await read_mark(member) or Mark()
    if present.federation == own:
        return present, Mark(own, claim.name or present.name, present.cluster_uid, present.sequence)
    if present.federation and not claim.take_over and present.name != claim.name:
        raise ClaimError(
            f"it is a member of {present.title}. Run `federate leave` there first, or use --take-over, which locks "
            "that federation out"
        )
    if present.federation:
        claim.warn(f"The cluster was a member of {present.title} (ID {present.federation}), which loses access to it.")
    elif not is_member and await _has_account(member):
        claim.warn("The cluster has the credentials of another federation. If that one still runs, stop it.")
    return present, Mark(own, claim.name)


async def _has_account(member: ApiClient) -> bool:
    return await get_or_none(member, resources.SERVICE_ACCOUNTS, ACCOUNT, SYSTEM_NAMESPACE) is not None


async def revoke_tokens(member: ApiClient) -> None:
    """Invalidate the tokens of the previous federation by deleting their ServiceAccount. Raises ApiError."""
    with contextlib.suppress(NotFound):
        await member.delete(resources.SERVICE_ACCOUNTS, ACCOUNT, namespace=SYSTEM_NAMESPACE)


async def release(federation: ApiClient, name: str, member: ApiClient) -> None:
    """Remove the mark of a federation that is about to be destroyed, but whose services still run. Raises ApiError."""
    annotations = {RELEASED_UNTIL: format_time(utc_now() + RELEASE_PERIOD)}
    await federation.patch(CLUSTERS, name, {"metadata": {"annotations": annotations}})
    if await give_up(member, await federation_id(federation)):
        for config_map in (fences.NAME, maintenance.NAME):  # the applications run without a federation
            with contextlib.suppress(NotFound):
                await member.delete(resources.CONFIG_MAPS, config_map, namespace=fences.NAMESPACE)


async def _release_window(member: ApiClient) -> None:
    """Let the member's maintenance window reboot hosts without permission."""
    with contextlib.suppress(NotFound):  # it has no window
        await member.get(resources.CONFIG_MAPS, permission.NAME, namespace=permission.NAMESPACE)
        change = {"metadata": {"annotations": {permission.ANSWER: None}}}
        await member.patch(resources.CONFIG_MAPS, permission.NAME, change, namespace=permission.NAMESPACE)


async def give_up(member: ApiClient, federation: str, *, previous: Mark | None = None) -> bool:
    """
    Remove the federation's mark, or restore the previous one. Raises ApiError.

    Return False, and change nothing, if another federation has taken the cluster over.
    """

    async def attempt() -> bool:
        present = await read_mark(member) or Mark()
        if present.federation == federation:
            if previous is None:
                await _release_window(member)
            await write_mark(member, previous or Mark(), replaces=present)
        return not present.is_foreign(federation)

    for _ in range(CONFLICT_RETRIES):
        with contextlib.suppress(Conflict):  # the mark may have changed, so read it again
            return await attempt()
    return await attempt()
