"""Checks that `federate`, a federation's control plane, its members and their agents have versions that fit."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cluster.api.resources import LEASES
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, key_of
from cluster.machinery.status_errors import ApiError
from cluster.version import PREVIOUS, is_too_old
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.refs import ref_of, ref_of_template
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PLACEMENTS, PROPAGATION_POLICIES
from federation.errors import FederateError, WrongInputError
from federation.host.control_plane import client
from federation.host.home import select_home
from federation.membership.agents import lease_name
from federation.membership.fleet import Fleet
from federation.membership.versions import (
    AGENT,
    MEMBER,
    agent_version,
    federation_version,
    member_version,
    why_outdated,
)
from federation.placement.members import member_of
from federation.placement.policies import policy_for, propagation_policy_of

FEDERATION_SECONDS, MEMBER_SECONDS = 3.0, 20.0


class _Application(NamedTuple):
    key: Key
    cluster: str
    selected: Sequence[str]


async def require_supported_federation(name: str | None) -> None:
    """Raise WrongInputError if the federation's control plane is too old for this `federate`."""
    try:
        home = select_home(name)
        home.require()
        async with asyncio.timeout(FEDERATION_SECONDS), client(home) as api:
            version = await federation_version(api)
    except (FederateError, ApiError, TimeoutError):
        return  # the command has the same error, and knows what it means
    if is_too_old(version):
        raise WrongInputError(
            f"federation {home.name} must be upgraded first",
            why=f"it runs a release of Hanse before {PREVIOUS}",
            next_step=f"Run `federate upgrade {home.name}`.",
        )


async def version_warnings(fleet: Fleet) -> list[str]:
    """
    Name each member or agent that is too old for this release, and the applications that depend on it.

    It asks the members themselves, because the federation has not been upgraded yet. Raises ApiError.
    """
    applications = await _protected_applications(fleet)

    async def check(name: str, member: ApiClient | None) -> list[str]:
        cluster = fleet.clusters[name]
        heartbeat = await get_or_none(fleet.federation, LEASES, lease_name(name), SYSTEM_NAMESPACE)
        found, unread = {AGENT: agent_version(cluster, heartbeat)}, []
        try:
            async with asyncio.timeout(MEMBER_SECONDS):
                found |= {MEMBER: await member_version(member, cluster)} if member else {}
        except (ApiError, TimeoutError) as error:
            unread = [f"the version of cluster {name} was not checked: {str(error) or 'it does not respond'}"]
        why = why_outdated({**cluster, "status": {**(cluster.get("status") or {}), **found}})
        return [why, *_losses(name, applications)] if why else unread

    clients = {name: member.client for name, member in fleet.members.items()}
    results = await asyncio.gather(*(check(name, clients.get(name)) for name in sorted(fleet.clusters)))
    return [warning for warnings in results for warning in warnings]


async def _protected_applications(fleet: Fleet) -> list[_Application]:
    """Read them from the policies and the Placements, which every release has. Raises ApiError."""
    api, members = fleet.federation, list(map(member_of, fleet.clusters.values()))
    placed = {ref_of_template(obj): obj["spec"] for obj in await list_all(api, PLACEMENTS) if "data" in obj["spec"]}
    kinds = (PROPAGATION_POLICIES, CLUSTER_PROPAGATION_POLICIES)
    policies = [propagation_policy_of(obj) for kind in kinds for obj in await list_all(api, kind)]
    applications = []
    for schedule in await list_all(api, SCHEDULES) if placed else ():
        if spec := placed.get(ref_of(schedule)):
            groups = policy_for(schedule, policies).affinities
            selected = [member.name for member in members if any(group.matches(member) for group in groups)]
            applications.append(_Application(key_of(schedule), spec["data"].get("cluster", ""), selected))
    return applications


def _losses(name: str, applications: Sequence[_Application]) -> Iterator[str]:
    """Say what each application loses while the member or its agent is too old."""
    for key, cluster, selected in applications:
        if cluster == name:
            yield (
                f"until then, {key} keeps running in {name} and is backed up, but has no fencing, "
                "no updates of a warm standby and no automatic failover"
            )
        elif name in selected:
            yield f"until then, {key} cannot fail over to {name}"
