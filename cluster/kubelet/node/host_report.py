"""Keeps the report of this host on its Node."""

import asyncio
import logging
from collections.abc import Callable

import msgspec

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.host_reports.records import HOST_REPORT, REPORT_SECONDS, HostReport
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

SURVEY_TIMEOUT = 30.0  # seconds


async def keep_host_report(client: ApiClient, node: Callable[[], Object], survey: Callable[[], HostReport]) -> None:
    """
    Run until cancelled. `node` returns the Node as the kubelet has last read it.

    A disk that hangs blocks the survey's thread, so the next survey starts only when that has ended.
    """
    while True:
        running = asyncio.ensure_future(asyncio.to_thread(survey))
        while not (await asyncio.wait([running], timeout=SURVEY_TIMEOUT))[0]:
            await _publish(client, node(), HostReport(error="a disk does not respond"))
        await _publish(client, node(), running.result())
        await asyncio.sleep(REPORT_SECONDS)


async def _publish(client: ApiClient, node: Object, report: HostReport) -> None:
    text = msgspec.json.encode(report).decode()
    if annotations_of(node).get(HOST_REPORT) != text:
        try:
            await client.patch(resources.NODES, name_of(node), {"metadata": {"annotations": {HOST_REPORT: text}}})
        except ApiError as error:
            log.warning("cannot report on this host, will retry: %s", error)
