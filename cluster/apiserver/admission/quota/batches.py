"""
Charges a namespace's quotas for all waiting requests together, so that the requests of one process do not compete.

A request is charged only if it fits into every quota. Each write is a compare-and-swap, so two processes cannot both
use the remaining quota.
"""

import asyncio
import contextlib
import random
from dataclasses import dataclass, field

from cluster.api import quota, resources
from cluster.api.quota import Usage
from cluster.apiserver.admission.quota.charges import Demand, room, with_charge
from cluster.apiserver.requests import ObjectReader, ObjectWriter
from cluster.clock import monotonic
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import Conflict, Forbidden, NotFound, TooManyRequests

RESOURCE_QUOTAS = resources.named("resourcequotas")
RETRY_SECONDS = 10.0
"""How long a batch is retried while other processes change its quotas. Upstream waits as long."""


@dataclass(slots=True)
class _Waiter:
    demand: Demand
    result: asyncio.Future[None]
    charges: dict[str, Usage] = field(default_factory=dict)
    """By the name of the quota."""
    refusal: Exception | None = None

    @property
    def has_ended(self) -> bool:
        return self.refusal is not None or self.result.cancelled()


class QuotaBatches:
    def __init__(self, reader: ObjectReader, writer: ObjectWriter) -> None:
        self._reader, self._writer = reader, writer
        self._waiting: dict[str, list[_Waiter]] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def charge(self, demand: Demand) -> None:
        """Raises Forbidden, TooManyRequests or the store's error."""
        namespace, waiter = demand.request.namespace, _Waiter(demand, asyncio.get_running_loop().create_future())
        self._waiting.setdefault(namespace, []).append(waiter)
        if namespace not in self._tasks:
            self._tasks[namespace] = asyncio.create_task(self._serve(namespace), name="quota")
        await waiter.result

    async def _serve(self, namespace: str) -> None:
        try:
            while batch := self._waiting.pop(namespace, None):
                last_write = await self._charge_batch(namespace, batch)
                if namespace in self._waiting:
                    # Without a pause between its writes, a busy process would win every compare-and-swap.
                    await asyncio.sleep(random.uniform(0, min(4 * last_write, 0.25)))  # noqa: S311
        finally:
            del self._tasks[namespace]

    async def _charge_batch(self, namespace: str, batch: list[_Waiter]) -> float:
        """Charge and answer the requests. Return the seconds that the last write took."""
        written: dict[str, Object] = {}
        last_write = 0.0
        try:
            async with asyncio.timeout(RETRY_SECONDS):
                while changes := _plan(batch, self._unwritten(namespace, written)):
                    name, began = changes[0]["metadata"]["name"], monotonic()
                    try:
                        written[name] = await self._write(changes[0])
                    except (Conflict, NotFound):
                        await self._reader.get_current(RESOURCE_QUOTAS, namespace, name)  # updates the cache
                    last_write = monotonic() - began
                await self._refund(batch, written)
        except Exception as error:  # the requests report it
            busy = TooManyRequests("Operation cannot be fulfilled: the quota changes too often", retry_after=1)
            for waiter in batch:
                waiter.refusal = waiter.refusal or (busy if isinstance(error, TimeoutError) else error)
        for waiter in batch:
            if waiter.result.done():
                continue  # the request was canceled
            if waiter.refusal is None:
                waiter.result.set_result(None)
            else:
                waiter.result.set_exception(waiter.refusal)
        return last_write

    def _unwritten(self, namespace: str, written: dict[str, Object]) -> dict[str, Object]:
        quotas = {existing["metadata"]["name"]: existing for existing in self._reader.list(RESOURCE_QUOTAS, namespace)}
        return {name: existing for name, existing in quotas.items() if name not in written}

    async def _write(self, changed: Object) -> Object:
        return await self._writer.update(RESOURCE_QUOTAS, copy_object(changed), "status")

    async def _refund(self, batch: list[_Waiter], written: dict[str, Object]) -> None:
        """Release the charges of the requests that lost the room in a later quota to another process."""
        for name, stored in written.items():
            refunded = stored
            for waiter in batch:
                if waiter.has_ended and (charge := waiter.charges.get(name)):
                    refunded = with_charge(
                        refunded, {resource_name: quota.ZERO - amount for resource_name, amount in charge.items()}
                    )
            if refunded is not stored:
                # After another write, the controller may have recounted, so the charges may already be gone.
                with contextlib.suppress(Conflict, NotFound):
                    await self._write(refunded)


def _plan(batch: list[_Waiter], quotas: dict[str, Object]) -> list[Object]:
    """
    Decide each request in turn, and return the quotas that change.

    The quota with the least room is first: it is the most likely to refuse after a conflict, and before the first
    write there is nothing to refund.
    """
    changed: dict[str, Object] = {}
    rooms: dict[str, float] = {}
    for waiter in batch:
        for name in quotas:
            waiter.charges.pop(name, None)
        if waiter.has_ended:
            continue
        current = quotas | changed
        try:
            charges = {name: waiter.demand.charge_for(existing) for name, existing in current.items()}
        except Forbidden as error:
            waiter.refusal = error
            continue
        for name, charge in charges.items():
            if charge:
                rooms[name], changed[name] = room(current[name], charge), with_charge(current[name], charge)
                waiter.charges[name] = charge
    return [changed[name] for name in sorted(changed, key=lambda name: (rooms[name], name))]
