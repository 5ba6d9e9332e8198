"""Keeps the report of this host on its Node."""

import asyncio
import logging
import math
from collections.abc import Callable

import msgspec

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.host_reports.records import HOST_REPORT, REPORT_SECONDS, HostReport
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

SURVEY_TIMEOUT = 30.0  # seconds
EAGER_SECONDS = 3.0
"""The interval while a service is down, so that its problem ends soon after the repair."""
UNLOCK_SECONDS = 30.0
"""How long the host is reported as locked after a command. Until then, reports on etcd may still show its restarts."""


async def keep_host_report(client: ApiClient, node: Callable[[], Object], survey: Callable[[], HostReport]) -> None:
    """
    Run until cancelled. `node` returns the Node as the kubelet has last read it.

    A disk that hangs blocks the survey's thread, so the next survey starts only when that has ended.
    """
    locked_until = -math.inf
    while True:
        running = asyncio.ensure_future(asyncio.to_thread(survey))
        while not (await asyncio.wait([running], timeout=SURVEY_TIMEOUT))[0]:
            await _publish(client, node(), HostReport(error="a disk does not respond"))
        if (report := running.result()).is_locked:
            locked_until = monotonic() + UNLOCK_SECONDS
        await _publish(client, node(), msgspec.structs.replace(report, is_locked=monotonic() < locked_until))
        await asyncio.sleep(EAGER_SECONDS if report.units else REPORT_SECONDS)


async def _publish(client: ApiClient, node: Object, report: HostReport) -> None:
    text = msgspec.json.encode(report).decode()
    if annotations_of(node).get(HOST_REPORT) != text:
        try:
            await client.patch(resources.NODES, name_of(node), {"metadata": {"annotations": {HOST_REPORT: text}}})
        except ApiError as error:
            log.warning("cannot report on this host, will retry: %s", error)
