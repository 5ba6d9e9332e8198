"""Runs the steps of one stage: once for an application in one namespace, and side by side for the parts of a group."""

import asyncio
import logging
from collections.abc import Sequence

from cluster.machinery.status_errors import ApiError
from federation.api.records.operation import Stage
from federation.applications.operations.context import Context, Refusal, Step
from federation.applications.operations.table import DONE, TABLE, Event, Outcome

log = logging.getLogger(__name__)

MAX_BACKOFF = 30.0  # seconds
MAX_MESSAGE = 4096
_FORWARD = (Event.DONE, Event.SOURCE_READY, Event.ABANDONED)


async def run_with_retries(context: Context, step: Step) -> Outcome:
    """Repeat the step of the current stage until it has an outcome, and show each error in the status."""
    operation = context.operation
    can_fail = Event.FAILED in TABLE[operation.spec.type][operation.status.stage or Stage.PLANNING]
    while True:
        try:
            return await step()
        except Exception as error:
            if can_fail and isinstance(error, Refusal):
                return Outcome(Event.FAILED, str(error))
            is_expected = isinstance(error, ApiError | Refusal)
            log.warning("%s is retried: %s", context.operation.title, error, exc_info=not is_expected)
            message = (str(error) or type(error).__name__)[:MAX_MESSAGE]
        await context.save(message=message, attempts=context.operation.status.attempts + 1)
        await asyncio.sleep(min(MAX_BACKOFF, 2.0 ** min(context.operation.status.attempts - 1, 5)))


def labeled(context: Context, outcome: Outcome) -> Outcome:
    """Name the namespace in the message if the operation has several."""
    operation = context.operation
    is_named = outcome.message and operation.spec.group and outcome.event is not Event.UNNEEDED
    return Outcome(outcome.event, f"namespace {operation.namespace}: {outcome.message}") if is_named else outcome


async def run_together(steps: Sequence[tuple[Context, Step]]) -> Outcome:
    """
    Run each part's step, and return when all have gone forward, or as soon as one takes the operation elsewhere.

    Each part repeats its own step after an error, so that one that keeps failing does not interrupt the others.
    """
    if steps and not steps[0][0].operation.spec.group:
        return await steps[0][1]()

    async def run(context: Context, step: Step) -> Outcome:
        return labeled(context, await run_with_retries(context, step))

    tasks = [asyncio.create_task(run(context, step)) for context, step in steps]
    try:
        for finished in asyncio.as_completed(tasks):
            if (outcome := await finished).event not in _FORWARD:
                return outcome
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    outcomes = [task.result() for task in tasks]
    event = Event.SOURCE_READY if any(each.event is Event.SOURCE_READY for each in outcomes) else DONE.event
    return Outcome(event, "; ".join(each.message for each in outcomes if each.message))
