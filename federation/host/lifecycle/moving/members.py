"""Updates the members' agents and cluster DNS in a move to hosts, and suspends their failovers meanwhile."""

import asyncio
import contextlib
from collections.abc import Collection

from cluster.api.resources import LEASES
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.waiting import Wait
from federation.agent import credentials
from federation.agent.login import SERVER_REFRESH_SECONDS
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTER_REMEDIES, CLUSTERS
from federation.dns.providers.choose import EMBEDDED
from federation.errors import FederateError, WrongInputError
from federation.host.fleet import fleet
from federation.host.home import Home
from federation.host.lifecycle.moving.checks import require_safe_outage
from federation.host.members import member_dns_settings
from federation.membership import member_dns
from federation.membership.agents import is_pull
from federation.membership.corefile import MemberDnsError
from federation.membership.fleet import Fleet
from federation.membership.health import PROBE_INTERVAL, UNREACHABLE_AFTER
from federation.membership.invite import publish_servers
from federation.membership.remedies import SUSPEND
from federation.placement.members import member_of
from federation.provisioning import ProgressCallback

REMEDY = "federation-move"
"""The ClusterRemedy that suspends failovers until the hosts have reached the members."""
_LEADER = "federation-controller-manager"
"""The Lease of the hosts' controller managers. The one on this machine has no election."""
_AGENT_SECONDS = SERVER_REFRESH_SECONDS + 15
_MEMBER_SECONDS, _READ_SECONDS = 120, 10
_STEADY_SECONDS = UNREACHABLE_AFTER + 3 * PROBE_INTERVAL
"""A stored phase lasts this long without a response."""


async def prepare_members(home: Home, hosts: ClientConfig, report: ProgressCallback) -> None:
    """Tell the agents about the hosts, and suspend the failovers of the members that are reachable now."""
    async with fleet(home) as found:
        api = found.federation
        if pulling := [name for name, cluster in found.clusters.items() if is_pull(cluster)]:
            await publish_servers(api, hosts)
            report(f"Waiting for the agents of {', '.join(pulling)}, which read the new address within a minute.")
            for name in await _uninformed_agents(found, pulling, hosts.servers[0]):
                report(f"Warning: the agent of {name} may not know the hosts. If so, join it again with --pull.")
        await _suspend(api, [name_of(each) for each in await list_all(api, CLUSTERS) if member_of(each).reachable])
        try:
            await require_safe_outage(home, api)  # again, because the installation took minutes
        except WrongInputError:
            await _suspend(api, ())
            raise


async def _uninformed_agents(found: Fleet, names: Collection[str], server: str) -> list[str]:
    """Wait until each agent has stored the server, and return the members in which that was not seen."""

    async def knows(name: str) -> bool:
        with contextlib.suppress(ApiError, TimeoutError):  # the agent may be down, or have no tunnel
            async with asyncio.timeout(_READ_SECONDS):
                stored = await credentials.load(found.member(name).client, name)
            return stored is not None and server in stored.servers
        return False

    wait, pending = Wait(_AGENT_SECONDS, 1), list(names)
    while (pending := [name for name in pending if not await knows(name)]) and await wait.pause():
        continue
    return pending


async def _suspend(api: ApiClient, names: Collection[str]) -> None:
    """Suspend the failovers of exactly these members, and wait until their Clusters show that."""
    if not names:
        with contextlib.suppress(NotFound):
            await api.delete(CLUSTER_REMEDIES, REMEDY)
        return
    head = {"apiVersion": CLUSTER_REMEDIES.api_version, "kind": CLUSTER_REMEDIES.kind, "metadata": {"name": REMEDY}}
    spec = {"clusterAffinity": {"clusterNames": list(names)}, "failover": SUSPEND}
    await api.apply(CLUSTER_REMEDIES, {**head, "spec": spec}, field_manager="federate")
    wait = Wait(_MEMBER_SECONDS, 0.2)
    while not all(map(_is_suspended, await _clusters(api, names))):
        if not await wait.pause():
            raise TimeoutError(f"the ClusterRemedy {REMEDY} has not taken effect")


def _is_suspended(cluster: Object) -> bool:
    return any(remedy["name"] == REMEDY for remedy in (cluster.get("status") or {}).get("remedies") or ())


async def _clusters(api: ApiClient, names: Collection[str]) -> list[Object]:
    return [cluster for cluster in await list_all(api, CLUSTERS) if name_of(cluster) in names]


async def resume_failovers(home: Home, report: ProgressCallback) -> None:
    """Update the members' DNS, and end the suspension of those that the hosts reach. Raises if any is left."""
    async with fleet(home) as found:
        remedy = await get_or_none(found.federation, CLUSTER_REMEDIES, REMEDY)
        silent = await _silent(found.federation, remedy["spec"]["clusterAffinity"]["clusterNames"]) if remedy else []
        await _update_member_dns(home, found, report)
        await _suspend(found.federation, silent)
    if silent:
        raise FederateError(
            f"federation {home.name} runs on its hosts, but they have no contact with {', '.join(silent)}",
            why=f"these members may be healthy, so the ClusterRemedy {REMEDY} still suspends their failovers",
            next_step="Open the network between them, or join the members again. If they are lost, run `kubectl delete "
            f"clusterremedy {REMEDY}`. Then run the same command again.",
        )


async def _silent(api: ApiClient, names: Collection[str]) -> list[str]:
    """Wait until the members have been reachable for so long that the hosts have heard from them. Return the others."""
    wait, doubted = Wait(_MEMBER_SECONDS, 1), dict.fromkeys(names, monotonic())
    while True:
        leader = await get_or_none(api, LEASES, _LEADER, SYSTEM_NAMESPACE)
        is_led = leader is not None and bool(leader["spec"].get("holderIdentity"))
        for cluster in await _clusters(api, names):
            if not (is_led and member_of(cluster).reachable):
                doubted[name_of(cluster)] = monotonic()
        silent = [name for name, since in doubted.items() if monotonic() < since + _STEADY_SECONDS]
        if not (silent and await wait.pause()):
            return silent


async def _update_member_dns(home: Home, found: Fleet, report: ProgressCallback) -> None:
    """Point the cluster DNS of the members that joined with --configure-dns at the hosts."""
    if home.require().dns_provider != EMBEDDED or (settings := member_dns_settings(home, ())) is None:
        return
    for name, member in found.members.items():
        try:
            async with asyncio.timeout(_READ_SECONDS):
                if await member_dns.is_configured(member.client, home.name):
                    await member_dns.configure(member.client, settings)
                    report(f"The cluster DNS of {name} now asks the hosts.")
        except (ApiError, MemberDnsError, TimeoutError) as error:
            why = str(error) or "a request timed out"
            report(f"Warning: cannot check the cluster DNS of {name}, which may still ask this machine: {why}")
