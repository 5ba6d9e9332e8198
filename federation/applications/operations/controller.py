"""
Runs each unfinished DataOperation in a task of its own, because one step can take hours.

The controller is the only writer of their status. The controller of each application carries out their orders.
"""

import asyncio
import contextlib
import logging
from collections.abc import Mapping
from functools import partial

from cluster.client.informer import Informer
from cluster.clock import utc_now
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time
from federation.api.records.operation import Operation, Stage, Type
from federation.api.resources import DATA_OPERATIONS
from federation.applications.operations.context import Context, Environment, OpenSteps, Step, Superseded
from federation.applications.operations.parts import MAX_MESSAGE, run_with_retries
from federation.applications.operations.table import TABLE, Event, Outcome, advanced

log = logging.getLogger(__name__)

FINALIZER = "federation.hanse.io/data-operation"
"""Turns the deletion of an unfinished operation into a cancellation."""
_EXCLUSIVE = (Type.MOVE, Type.PREVIEW, Type.UNDELETE)


class OperationController:
    """Call `run` in a task. The caller runs the informer."""

    def __init__(self, environment: Environment, operations: Informer, steps: Mapping[Type, OpenSteps]) -> None:
        self._environment, self._operations, self._steps = environment, operations, steps
        self._running: dict[str, tuple[Context, asyncio.Task[None]]] = {}
        self._changed = asyncio.Event()

    async def run(self) -> None:
        await self._operations.wait_synced()
        self._operations.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_delete)
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._changed.clear()
                for stored in self._operations.list():
                    if (uid := stored["metadata"]["uid"]) not in self._running and _needs_work(stored):
                        context = Context(self._environment, stored)
                        task = tasks.create_task(self._work(context), name=f"operation {key_of(stored)}")
                        task.add_done_callback(partial(self._on_done, uid))
                        self._running[uid] = (context, task)
                await self._changed.wait()

    def _on_done(self, uid: str, _: object) -> None:
        del self._running[uid]
        self._changed.set()

    def _on_change(self, stored: Object) -> None:
        if running := self._running.get(stored["metadata"]["uid"]):
            running[0].take_newer_spec(stored)
        self._changed.set()

    def _on_delete(self, stored: Object) -> None:
        if running := self._running.get(stored["metadata"]["uid"]):
            running[1].cancel()

    async def _work(self, context: Context) -> None:
        """Run the operation to its end. After an error outside its steps, return so that it is started again."""
        try:
            await context.refresh()
            if context.operation.status.result is None:
                await self._set_finalizer(context, present=True)
                await self._run_stages(context)
            await self._set_finalizer(context, present=False)
        except Superseded:
            await asyncio.sleep(1)
        except Exception:
            log.exception("%s failed, retrying", context.operation.title)
            await asyncio.sleep(5)

    async def _run_stages(self, context: Context) -> None:
        kind = context.operation.spec.type
        if context.operation.status.stage is None:
            if (why := self._conflict(context)) or (why := "" if kind in self._steps else f"{kind} is not supported"):
                await _advance(context, Outcome(Event.FAILED, why))
                return
            await context.save(stage=Stage.PLANNING, start_time=format_time(utc_now()))
        async with self._steps[kind](context) as steps:
            while (stage := context.operation.status.stage) is not None:
                await _advance(context, await _run_until_canceled(context, stage, steps[stage]))

    def _conflict(self, context: Context) -> str:
        """Return why it must not begin."""
        own, is_earlier = context.operation, True
        for other in (running.operation for running, _ in self._running.values()):
            is_earlier = is_earlier and other.uid != own.uid
            if _excludes(other, own) and other.status.result is None and (is_earlier or other.status.stage is not None):
                return f"{other.title} has not finished"
        return ""

    async def _set_finalizer(self, context: Context, *, present: bool) -> None:
        client, key = self._environment.federation, context.operation.key
        with contextlib.suppress(NotFound):
            metadata = (await client.get(DATA_OPERATIONS, key.name, namespace=key.namespace))["metadata"]
            before = metadata.get("finalizers") or []
            if (FINALIZER in before) != present and metadata["uid"] == context.operation.uid:
                finalizers = [name for name in before if name != FINALIZER] + [FINALIZER] * present
                patch = {"metadata": {"finalizers": finalizers, "resourceVersion": metadata["resourceVersion"]}}
                if not (present and context.operation.is_deleted):
                    await client.patch(DATA_OPERATIONS, key.name, patch, namespace=key.namespace)


def _excludes(first: Operation, second: Operation) -> bool:
    """
    A namespace has one move and one preview at a time, and a deletion one Undelete.

    A move would leave behind the claims that an Undelete brings back. The Undelete waits for an earlier move. It does
    not lock the data, because that would delay failovers.
    """
    is_same = first.spec.type == second.spec.type in _EXCLUSIVE and first.spec.deletion == second.spec.deletion
    is_rival = is_same or (first.spec.type, second.spec.type) == (Type.UNDELETE, Type.MOVE)
    return is_rival and not first.namespaces.isdisjoint(second.namespaces)


def _needs_work(stored: Object) -> bool:
    return "result" not in (stored.get("status") or {}) or FINALIZER in (stored["metadata"].get("finalizers") or ())


async def _advance(context: Context, outcome: Outcome) -> None:
    kind, now = context.operation.spec.type, format_time(utc_now())
    outcome = Outcome(outcome.event, outcome.message[:MAX_MESSAGE])
    await context.update(lambda status: advanced(kind, status, outcome, now))
    status = context.operation.status
    log.info("DataOperation %s: %s %s", context.operation.key, status.stage or status.result, status.message)


async def _run_until_canceled(context: Context, stage: Stage, step: Step) -> Outcome:
    if Event.CANCEL not in TABLE[context.operation.spec.type][stage]:
        return await run_with_retries(context, step)

    async def canceled() -> None:
        while not context.operation.is_canceled:
            context.spec_changed.clear()
            await context.spec_changed.wait()

    if not context.operation.is_canceled:
        working = asyncio.create_task(run_with_retries(context, step))
        tasks = (working, asyncio.create_task(canceled()))
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        if not working.cancelled():
            return working.result()
        await context.refresh()
        if context.operation.status.stage != stage:
            raise Superseded
    return Outcome(Event.CANCEL, "it was canceled")
