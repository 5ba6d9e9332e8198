"""
Notify kube-proxy of a Pod's new IP, so that NetworkPolicies apply from its first packet.

The server is in cluster/kube_proxy/network_policy/pod_starts.py.
"""

import asyncio
import logging
import socket

import orjson

from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

TIMEOUT = 2.0
"""Seconds to wait before starting containers anyway. That is safe, because kube-proxy blocks unknown Pods."""


async def announce(path: str, pod: Object, *addresses: str) -> None:
    """Notify kube-proxy and wait until the Pod's rules are applied. An empty socket `path` disables this."""
    if not path or not addresses:
        return
    known = {"podIP": addresses[0], "podIPs": [{"ip": address} for address in addresses]}
    reported = {**pod, "status": {**(pod.get("status") or {}), "phase": "Pending", **known}}
    loop = asyncio.get_running_loop()
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            # Connecting and sending do not normally wait, so kube-proxy gets the Pod even if its response is too late.
            connection.setblocking(False)
            connection.connect(path)
            async with asyncio.timeout(TIMEOUT):
                await loop.sock_sendall(connection, orjson.dumps(reported))
                connection.shutdown(socket.SHUT_WR)
                if await loop.sock_recv(connection, 64):
                    return
        log.warning("kube-proxy did not acknowledge the IP of Pod %s", pod["metadata"]["name"])
    except (OSError, TimeoutError) as error:
        log.warning(
            "cannot notify kube-proxy of Pod %s; any NetworkPolicies block it until kube-proxy sees it: %r",
            pod["metadata"]["name"],
            error,
        )
