"""Query the cluster's Prometheus through the API for its health, down targets and firing alerts."""

import json
import ssl
from dataclasses import dataclass

import aiohttp

from cluster.net.connection_errors import why

PATH = "/prometheus"
_REQUEST_TIMEOUT = aiohttp.ClientTimeout(total=5)


@dataclass(frozen=True, slots=True)
class Monitoring:
    """The current status of Prometheus."""

    fault: str = ""
    """The error if Prometheus does not respond; otherwise empty."""
    targets: int = 0
    down: tuple[str, ...] = ()
    """`job host: error` for each target whose last scrape failed."""


async def readiness(api: str, tls: ssl.SSLContext) -> str:
    """Return "" if Prometheus is ready for queries, otherwise the error."""
    return (await _get(f"{api}{PATH}/-/ready", tls))[0]


async def monitoring(api: str, tls: ssl.SSLContext) -> Monitoring:
    """
    Query all targets.

    Args:
        api: The URL of an apiserver.
        tls: A context with a client certificate that may `get` the Prometheus paths.
    """
    fault, text = await _get(f"{api}{PATH}/api/v1/targets?state=active", tls)
    if fault:
        return Monitoring(fault)
    try:
        targets = json.loads(text)["data"]["activeTargets"]
        down = sorted(
            f"{target['labels']['job']} {target['labels'].get('instance', '')}: {target['lastError']}"
            for target in targets
            if target["health"] == "down"  # a new target has not been scraped yet
        )
    except (ValueError, KeyError, TypeError) as error:
        return Monitoring(f"cannot parse its response: {error!r}")
    return Monitoring("", len(targets), tuple(down))


async def _get(url: str, tls: ssl.SSLContext) -> tuple[str, str]:
    """Return (error, response body)."""
    try:
        async with aiohttp.ClientSession(timeout=_REQUEST_TIMEOUT) as session, session.get(url, ssl=tls) as response:
            text = await response.text()
            return ("", text) if response.status == 200 else (f"HTTP {response.status}: {text.strip()[:300]}", "")
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        return why(error), ""
