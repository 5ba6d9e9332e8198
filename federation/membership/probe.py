"""Probes a member's API server once. health.py interprets the results."""

import asyncio

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from federation.membership.health import PROBE_INTERVAL


async def probe(client: ApiClient) -> str:
    """Return an empty string if the member is healthy, otherwise the error."""
    try:
        async with asyncio.timeout(PROBE_INTERVAL):
            await client.request("GET", "/readyz")
    except TimeoutError:
        client.pass_over()  # a dead host never responds, so try another master next time
        return f"no response to GET /readyz within {PROBE_INTERVAL:g} s"
    except ApiError as error:
        return str(error)[:1024]
    return ""
