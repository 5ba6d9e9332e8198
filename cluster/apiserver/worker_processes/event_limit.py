"""EventRateLimit with one set of token buckets, in worker 0, so that a limit does not depend on the connection."""

import asyncio
from dataclasses import replace

from cluster.apiserver.admission.event_rate_limit import EventRateLimit
from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.requests import AdmissionRequest
from cluster.apiserver.worker_processes.channel import NoAnswer
from cluster.apiserver.worker_processes.worker import Worker
from cluster.machinery.status_errors import TooManyRequests

NAME = EventRateLimit.name
WAIT_SECONDS = 1.0


def plugin_for(worker: Worker) -> type[Plugin]:
    class SharedEventRateLimit(EventRateLimit):
        def __init__(self, plugin_context: PluginContext) -> None:
            super().__init__(plugin_context)
            worker.register(NAME, self._count)

        async def validate(self, request: AdmissionRequest) -> None:
            if worker.index == 0:
                return await super().validate(request)
            try:
                async with asyncio.timeout(WAIT_SECONDS):
                    refusal = await worker.ask_first(NAME, replace(request, old=None, reinvocation=None))
            except (NoAnswer, TimeoutError):
                refusal = await self._count(request)  # this worker's own buckets apply until worker 0 is back
            if refusal:
                raise TooManyRequests(refusal)
            return None

        async def _count(self, request: AdmissionRequest) -> str:
            """Count an Event. Return why it is refused, or an empty string."""
            try:
                await super().validate(request)
            except TooManyRequests as error:
                return str(error.status["message"])
            return ""

    return SharedEventRateLimit
