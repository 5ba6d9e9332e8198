"""
Waits until the members no longer use the earlier keys of a Secret.

A key is in three places: the member's copy of the Secret, the presigned URLs that its nodes have read, and the runs
that read the Secret when they began. The members report none of that, so this reads what every release shows.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from urllib.parse import parse_qs, urlsplit

from cluster.api.resources import CONFIG_MAPS, LEASES, NODE_LEASE_NAMESPACE, PODS, SECRETS
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.kinds import DRILLS, RESTORES, SESSION
from cluster.data.leases import fences
from cluster.machinery.objects import name_of
from cluster.machinery.status_errors import ApiError
from cluster.waiting import Wait
from federation.api.refs import Ref
from federation.api.resources import CLUSTERS, DATA_OPERATIONS
from federation.applications.command.keys.holders import Holder, key_id_of, values_of
from federation.migration.progress import Unfinished, read_placement

_HEARTBEATS = 2
"""A kubelet reads the fences several times between two heartbeats."""
_START_SECONDS = 5
"""The time in which a run that has read the Secret takes the namespace's Lease, once that is free."""


class Handover:
    """`report` gets each new obstacle."""

    def __init__(self, federation: ApiClient, holder: Holder, wait: Wait, report: Callable[[str], None]) -> None:
        self._federation, self._old_keys, self._wait, self._report = federation, holder.replaced, wait, report
        self._namespace, self._name = holder.secret

    async def finish(self, members: Mapping[str, ApiClient]) -> None:
        """Wait for each member that has the Secret. Raises Unfinished or ApiError."""
        placed = await read_placement(self._federation, Ref("", SECRETS.kind, self._namespace, self._name))
        for cluster in sorted(placed.record.holders() if placed.record else ()):
            if (member := members.get(cluster)) is None:
                if await get_or_none(self._federation, CLUSTERS, cluster) is None:
                    continue  # it has left
                raise Unfinished(f"the federation has no credentials for {cluster}")
            await self._wait_for_secret(cluster, member)
            await self._wait_for_nodes(cluster, member)
            for _ in range(2):  # a backup with the old key may have waited for the runs of the first round
                await asyncio.sleep(_START_SECONDS)
                await self._wait_for_runs(cluster, member)

    async def _until(self, cluster: str, check: Callable[[], Awaitable[str]]) -> None:
        shown = ""
        while True:
            try:
                if not (obstacle := await check()):
                    return
            except (ApiError, TimeoutError, ValueError) as error:
                obstacle = f"a request failed: {str(error) or 'it timed out'}"
            obstacle = f"for namespace {self._namespace} in {cluster}, {obstacle}"
            if not await self._wait.pause():
                raise Unfinished(obstacle)
            if obstacle != shown:
                self._report(f"Waiting: {(shown := obstacle)}.")

    async def _wait_for_secret(self, cluster: str, member: ApiClient) -> None:
        async def obstacle() -> str:
            key_id = key_id_of(values_of(await get_or_none(member, SECRETS, self._name, self._namespace)))
            return f"Secret {self._name} still has the key {key_id}" if key_id in self._old_keys else ""

        await self._until(cluster, obstacle)

    async def _wait_for_nodes(self, cluster: str, member: ApiClient) -> None:
        """A node that is cut off from its API server keeps its lease only through the URLs that it read last."""
        heartbeats: dict[str, set[str]] = {}

        async def obstacle() -> str:
            stored = fences.fences_in(await get_or_none(member, CONFIG_MAPS, fences.NAME, fences.NAMESPACE)).values()
            own = [fence for fence in stored if (fence.namespace, fence.secret_name) == (self._namespace, self._name)]
            pods = await list_all(member, PODS, self._namespace) if own else []
            if not (hosts := {host for fence in own for host in fence.hosts(pods)}):
                return ""
            if any(_signer_of(fence.witness.put_lease) in self._old_keys for fence in own):
                heartbeats.clear()
                return "the URLs of the lease are still signed with the old key"
            for lease in await list_all(member, LEASES, NODE_LEASE_NAMESPACE):
                heartbeats.setdefault(name_of(lease), set()).add(lease["spec"].get("renewTime", ""))
            late = [host for host in hosts if len(heartbeats.get(host, ())) <= _HEARTBEATS]
            return f"node {min(late)} may not have read the new URLs of the lease" if late else ""

        await self._until(cluster, obstacle)

    async def _wait_for_runs(self, cluster: str, member: ApiClient) -> None:
        """Wait only for those that run now. Later ones have the new key, and a busy namespace always has some."""
        earlier: set[tuple[str, str]] | None = None

        async def obstacle() -> str:
            nonlocal earlier
            running = await self._runs(member)
            earlier = running if earlier is None else earlier & running
            return f"{min(earlier)[0]} may have begun with the old key" if earlier else ""

        await self._until(cluster, obstacle)

    async def _runs(self, member: ApiClient) -> set[tuple[str, str]]:
        """Return the title and the identity of everything that may be using the repository."""
        leases = await list_all(member, LEASES, self._namespace, SESSION)
        runs = {("a backup, restore or check", lease["metadata"]["uid"]) for lease in leases}
        for kind in (RESTORES, DRILLS):
            for run in await list_if_served(member, kind, namespace=self._namespace):
                if (status := run.get("status") or {}).get("phase") == "Running":
                    runs.add((f"{kind.kind} {name_of(run)}", run["metadata"]["uid"] + status.get("startTime", "")))
        for operation in await list_if_served(self._federation, DATA_OPERATIONS, namespace=self._namespace):
            if operation["spec"]["type"] == "Preview" and not (operation.get("status") or {}).get("result"):
                runs.add((f"DataOperation {name_of(operation)}", operation["metadata"]["uid"]))
        return runs


def _signer_of(url: str) -> str:
    """Return the ID of the key. The date, the region, the service and a fixed word follow it."""
    return parse_qs(urlsplit(url).query).get("X-Amz-Credential", [""])[0].rsplit("/", 4)[0]
