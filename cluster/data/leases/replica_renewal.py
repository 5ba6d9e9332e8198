"""
Renews the leases of a node's replicated volumes: with the replicas' nodes, and otherwise through the API.

See cluster/decisions/0094-replicated-volumes.md.
"""

import asyncio
import logging
import math
import secrets
from collections.abc import Awaitable, Callable, Sequence

from cluster.api import resources
from cluster.api.storage.replicas import RENEWAL, RENEWED_AT
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.leases.lease import Lease
from cluster.data.leases.promises import ASK_SECONDS, Witnesses, after_mark
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time

log = logging.getLogger(__name__)

_API_SECONDS = 8.0
"""Longer than the client waits for a connection, so that it turns to the next API server."""
_FAILING_SECONDS = 30.0
"""How long a witness may be silent before that is reported. It may only be restarting."""


class ReplicaRenewal:
    """`read` takes note of the records that a consistent read returns, and returns the terms that are not revoked."""

    def __init__(self, client: ApiClient, clock: Callable[[], float], read: Callable[[], Awaitable[set[str]]]) -> None:
        self._client, self._clock, self._read = client, clock, read
        self._witnesses = Witnesses(client)
        self._due = -math.inf
        self._mark = ""
        """The last one whose write has ended."""
        self._failures: dict[str, tuple[float, str]] = {}
        """Since when each term has got no promise, and why."""

    def error(self, term: str) -> str:
        """Return why the witness does not confirm the term, if that has lasted."""
        since, why = self._failures.get(term, (math.inf, ""))
        return why if self._clock() > since + _FAILING_SECONDS else ""

    def is_due(self) -> bool:
        return self._clock() >= self._due

    async def renew(self, node: str, leases: Sequence[Lease]) -> None:
        """The next call may begin before this one has ended."""
        now, by_address = self._clock(), dict[str, list[Lease]]()
        self._due = now + ASK_SECONDS * 0.9
        for lease in leases:
            if (term := lease.fence.replica) is not None:
                by_address.setdefault(term.address, []).append(lease)
        terms = {lease.fence.term for lease in leases}
        self._failures = {term: failure for term, failure in self._failures.items() if term in terms}
        async with asyncio.TaskGroup() as tasks:
            for address, own in by_address.items():
                tasks.create_task(self._ask(address, own))
            if any(lease.needs_bucket(now) for lease in leases):
                tasks.create_task(self._renew_in_api(node, leases))
            await self._witnesses.close_except(by_address)

    async def close(self) -> None:
        await self._witnesses.close_except()

    async def write_mark(self, node: str) -> float:
        """
        Show the controller that this node is about to rely on a read. Raises ApiError or TimeoutError.

        Return when the write began. A term that a later read finds unrevoked is confirmed from then on, because the
        controller revokes first, and then looks for the mark.
        """
        began, annotations = self._clock(), {RENEWAL: secrets.token_hex(8), RENEWED_AT: format_time(utc_now())}
        async with asyncio.timeout(_API_SECONDS):
            await self._client.patch(resources.NODES, node, {"metadata": {"annotations": annotations}})
        self._mark = annotations[RENEWAL]
        return began

    async def _ask(self, address: str, leases: Sequence[Lease]) -> None:
        began, why = self._clock(), "it does not know the lease"
        names = [lease.fence.term for lease in leases]
        names += [after_mark(term, self._mark) for term in names if self._mark]
        try:
            confirmed = await self._witnesses.ask(address, names)
        except ApiError as error:
            confirmed, why = [], str(error)
        for lease in leases:
            if (term := lease.fence.term) in confirmed:
                lease.confirm(began)
                self._failures.pop(term, None)
            else:
                self._failures.setdefault(term, (began, why))

    async def _renew_in_api(self, node: str, leases: Sequence[Lease]) -> None:
        try:
            began = await self.write_mark(node)
            confirmed = await self._read()
        except (ApiError, TimeoutError, ValueError) as error:
            log.warning("neither a replica's node nor the API confirms a lease: %s", str(error) or "timed out")
            return
        for lease in leases:
            if lease.fence.term in confirmed:
                lease.confirm(began)
