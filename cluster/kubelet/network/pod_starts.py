"""
Notify kube-proxy of a Pod's new IP, so that NetworkPolicies apply from its first packet.

The server is in cluster/kube_proxy/network_policy/pod_starts.py.
"""

import asyncio
import logging

import orjson

from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

TIMEOUT = 2.0
"""Seconds to wait before starting containers anyway. That is safe, because kube-proxy blocks unknown Pods."""


async def announce(socket: str, pod: Object, *addresses: str) -> None:
    """Notify kube-proxy and wait until the Pod's rules are applied. An empty `socket` disables this."""
    if not socket or not addresses:
        return
    known = {"podIP": addresses[0], "podIPs": [{"ip": address} for address in addresses]}
    reported = {**pod, "status": {**(pod.get("status") or {}), "phase": "Pending", **known}}
    try:
        async with asyncio.timeout(TIMEOUT):
            reader, writer = await asyncio.open_unix_connection(socket)
            try:
                writer.write(orjson.dumps(reported))
                writer.write_eof()
                if await reader.read():
                    return
            finally:
                writer.close()
        log.warning("kube-proxy did not acknowledge the IP of Pod %s", pod["metadata"]["name"])
    except (OSError, TimeoutError) as error:
        log.warning(
            "cannot notify kube-proxy of Pod %s; any NetworkPolicies block it until kube-proxy sees it: %r",
            pod["metadata"]["name"],
            error,
        )
