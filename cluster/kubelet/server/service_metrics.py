"""
Proxy the metrics of node services that listen only on loopback.

They reuse the kubelet's TLS and authorization and so need none of their own.
"""

from collections.abc import Mapping

import aiohttp

from cluster import settings
from cluster.net.connection_errors import why

PAGES: Mapping[str, str] = {
    "kube-proxy": f"{settings.PROXY_METRICS_PORT}/metrics",
    "cluster-dns": f"{settings.DNS_METRICS_PORT}/metrics",
    "etcd": f"{settings.ETCD_METRICS_PORT}/metrics",
    "node-exporter": f"{settings.NODE_EXPORTER_PORT}/metrics",
    "log-shipper": f"{settings.LOG_SHIPPER_METRICS_PORT}/metrics",
    # HAProxy's metrics, without the 100 or so series per Pod.
    "ingress": f"{settings.INGRESS_METRICS_PORT}/metrics?scope=global&scope=frontend&scope=backend",
}
"""Name below /metrics/ -> port and path of its page."""
_TIMEOUT = aiohttp.ClientTimeout(total=15)


async def metrics_of(page: str) -> str:
    """Fetch one of PAGES. Raises OSError if the service fails or is unreachable."""
    url = f"http://127.0.0.1:{page}"
    try:
        async with aiohttp.ClientSession(timeout=_TIMEOUT) as session, session.get(url) as response:
            text = await response.text()
            if response.status != 200:
                raise OSError(f"{url} returned {response.status}: {text.strip()[:200]}")
            return text
    except (aiohttp.ClientError, TimeoutError) as error:
        raise OSError(f"{url} does not respond: {why(error)}") from error
