"""
The one way in which a failover, a restore, a declaration, a move and its rollback give an application other claims.

Each needs a proof that the application has stopped on the earlier ones, or that a person accepts the risk.
"""

import asyncio
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from cluster.data.safeguards import Proof
from cluster.machinery.objects import Key
from cluster.waiting import Wait
from federation.api.records.operation import Operation, Status
from federation.api.records.orders import Switch
from federation.applications.operations.context import POLL_SECONDS, Context

FENCE_SECONDS = 20.0
"""How long an application that is down waits for the fence. That has usually arrived long before."""


async def wait_for_fence(context: Context, schedules: Collection[str]) -> str:
    """Wait until the target has the fence, without which no revocation would stop its Pods. Return a warning if not."""

    async def warning() -> str:
        namespace, target = context.operation.namespace, context.operation.status.target
        is_late = any(context.environment.evidence(Key(namespace, name)).target_lacks_fence for name in schedules)
        return f"{target} had not received the fence at the switch, so its Pods may run without a lease" * is_late

    return await Wait(FENCE_SECONDS, POLL_SECONDS).last_obstacle(warning)


async def switch(context: Context, switches: Mapping[str, Switch]) -> None:
    """
    Order the switch of each namespace in one write, and wait until all have taken effect. Can be repeated.

    A switch gets its number here. One to the cluster of the last order is that order. Raises ApiError.
    """

    def ordered(part: Operation) -> Status:
        order, wanted = part.status.order, switches.get(part.namespace)
        if wanted is None or (order.switch is not None and order.switch.cluster == wanted.cluster):
            return part.status
        if wanted.proof == Proof.NOT_RECORDED:
            raise ValueError(f"the switch of namespace {part.namespace} to {wanted.cluster} has no proof")
        number = order.switch.number + 1 if order.switch is not None else 1
        return replace(part.status, order=replace(order, switch=replace(wanted, number=number)))

    await context.whole.update_parts(ordered)
    for part in context.whole.parts():
        for schedule in part.operation.status.order.schedules if part.operation.namespace in switches else ():
            await context.environment.decide(Key(part.operation.namespace, schedule))
            while _is_pending(part, schedule):  # noqa: ASYNC110 - its policy cannot be applied
                await asyncio.sleep(POLL_SECONDS)


def _is_pending(part: Context, schedule: str) -> bool:
    state, order = part.data(schedule), part.operation.status.order.switch
    owner = state.operation if state is not None else None
    if owner is None or order is None or owner.uid != part.operation.uid:
        return False
    return owner.switches < order.number and not owner.is_void
