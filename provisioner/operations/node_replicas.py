"""
Let the replicated claims leave the nodes that are being removed. Requests raise ApiError.

The controller manager switches, promotes and rebuilds. These functions wait for it, and say what is lost.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.api import resources
from cluster.api.storage.replicas import GIVE_UP_NODE
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import is_ready
from cluster.machinery.status_errors import ApiError, Conflict
from cluster.maintenance.health import IGNORED
from cluster.maintenance.replica_rules import NOTICE_SECONDS, Outlook, ReplicatedClaim, outlook
from cluster.maintenance.replicas import read_replicated_claims
from cluster.waiting import Wait
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Difference

OUT_OF_SERVICE = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
PROMOTION_SECONDS = 60.0
_POLL_SECONDS = 0.5


def promotion_advice(claim: ReplicatedClaim) -> str:
    (namespace, name), record = claim.key, claim.record
    return (
        f"node {record.replica} has a replica, which may lack the last writes. To continue from it, run `kubectl "
        f"annotate pvc -n {namespace} {name} {GIVE_UP_NODE}={record.node}`, and follow `kubectl describe pvc`."
    )


def changes_on(
    host: str, claims: Sequence[ReplicatedClaim], leaving: Collection[str], dead: Collection[str], new_nodes: int
) -> Iterator[Difference]:
    """Yield what the removal of a host does to the claims that survive it. Pure."""
    for claim in claims:
        record, title = claim.record, str(claim.key)
        is_promoted = record.node in dead and record.replica in claim.nodes and record.replica not in leaving
        if host == record.node and is_promoted:
            yield Difference(title, f"on {host}", f"its replica on {record.replica}, without the last writes")
        elif host == record.node and not claim.is_down and outlook(claim) is not Outlook.STAYS:
            yield Difference(title, f"on {host}", "its replica, with all writes")
        if host in (record.node, record.replica):
            has_room = len(claim.spare_nodes(leaving)) + new_nodes >= 2
            after = "rebuilt on another node" if has_room else "none, because no other node can take it"
            yield Difference(f"second copy of {title}", f"on {host}", after)
        if since := claim.uncopied_since(host):
            yield Difference(f"writes to {title} after {since} that were never copied", f"only on {host}", "")


async def planned_changes(
    kubeconfig: Path, leaving: Collection[str], dead: Collection[str], new_nodes: int = 0
) -> dict[str, tuple[Difference, ...]]:
    """Return `changes_on` for each host. The check for local data decides whether a removal needs the API."""
    if not leaving or not await asyncio.to_thread(kubeconfig.exists):
        return {}
    async with ApiClient.from_kubeconfig(str(kubeconfig), user_agent="provision") as client:
        try:
            claims = await read_replicated_claims(client)
        except ApiError:
            return {}
    return {host: tuple(changes_on(host, claims, leaving, dead, new_nodes)) for host in leaving}


async def why_pinned(client: ApiClient, host: str) -> str:
    """Return which claim cannot switch away from a cordoned host, once the controller manager has had time to react."""

    async def obstacle() -> str:
        own = (claim for claim in await read_replicated_claims(client) if claim.record.node == host)
        return next((f"claim {claim.key} cannot switch" for claim in own if outlook(claim) is Outlook.STAYS), "")

    return await Wait(NOTICE_SECONDS, _POLL_SECONDS).last_obstacle(obstacle)


@dataclass(frozen=True, slots=True)
class ReplicaRelease:
    """The replicated claims of one host."""

    client: ApiClient
    host: str
    leaving: Collection[str]
    may_lose_data: bool
    report: Callable[[str], None]

    async def is_involved(self) -> bool:
        claims = await read_replicated_claims(self.client)
        return any(claim.is_on(self.host) or self.host in claim.record.others for claim in claims)

    async def require_switchable(self) -> None:
        """Raises ProvisionError before the Pods of a claim are stopped in vain."""
        if why := await why_pinned(self.client, self.host):
            next_step = "Run this again to move it, or add --delete-volumes to delete it."
            raise ProvisionError("data would be lost with the host", why=why, next_step=next_step, host=self.host)

    async def _why_needed(self) -> str:
        """Return what a claim still needs of the drained host."""
        for claim in await read_replicated_claims(self.client):
            if claim.is_on(self.host):
                return f"claim {claim.key} has not left the node"
            if self._has_last_copy(claim):
                if not self.may_lose_data:
                    return f"the node has files of claim {claim.key} that no running node has"
            elif claim.record.replica == self.host and not claim.is_ignored and self._can_be_rebuilt(claim):
                return f"the replica of claim {claim.key} has not been rebuilt on another node"
        return ""

    def _has_last_copy(self, claim: ReplicatedClaim) -> bool:
        is_up = is_ready(claim.nodes.get(self.host, {}))
        return claim.depends_on(self.host) or (is_up and bool(claim.uncopied_since(self.host)))

    def _can_be_rebuilt(self, claim: ReplicatedClaim) -> bool:
        return bool(claim.spare_nodes({*self.leaving, claim.record.node}))

    async def wait(self, seconds: float) -> None:
        """Return when no claim needs the host. Raises ProvisionError."""
        limit, reported = Wait(seconds, _POLL_SECONDS), ""
        while why := await self._why_needed():
            if why != reported:
                self.report(f"waiting for up to {seconds:g} s, because {(reported := why)}")
            if not await limit.pause():
                next_step = (
                    "See `kubectl describe pvc`, and run this again, or wait longer with --drain-timeout. To do "
                    f"without a replica, annotate the claim with {IGNORED}=true."
                )
                raise ProvisionError("a replicated claim needs the host", why=why, next_step=next_step, host=self.host)
        await self._report_losses()

    async def _awaiting_promotion(self) -> list[ReplicatedClaim]:
        claims = await read_replicated_claims(self.client)
        return [claim for claim in claims if claim.record.node == self.host and claim.record.replica in claim.nodes]

    async def give_up(self) -> None:
        """Tell the controller manager that the dead host is off. It still waits where a promotion could do harm."""
        if await self._awaiting_promotion():
            await self._taint()
            for claim in await Wait(PROMOTION_SECONDS, _POLL_SECONDS).last_obstacle(self._awaiting_promotion):
                self.report(f"warning: claim {claim.key} is kept, and waits: {promotion_advice(claim)}")
        await self._report_losses()

    async def _taint(self) -> None:
        while node := await get_or_none(self.client, resources.NODES, self.host):
            taints = node["spec"].get("taints") or []
            if any(taint["key"] == OUT_OF_SERVICE["key"] for taint in taints):
                return
            metadata = {"resourceVersion": node["metadata"]["resourceVersion"]}
            with contextlib.suppress(Conflict):
                change = {"metadata": metadata, "spec": {"taints": [*taints, OUT_OF_SERVICE]}}
                await self.client.patch(resources.NODES, self.host, change)

    async def _report_losses(self) -> None:
        for claim in await read_replicated_claims(self.client):
            if claim.record.replica == self.host:
                self.report(f"warning: claim {claim.key} loses its replica")
            if since := claim.uncopied_since(self.host):
                self.report(f"warning: any writes to claim {claim.key} after {since} that were never copied are lost")
