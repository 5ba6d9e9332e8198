"""
Receive starting Pods from the kubelet, so that their policy rules exist before their containers run.

A Pod known only from the API would be blocked until its IP appeared in its status. The kubelet therefore writes the Pod
and its IP to a socket and waits for a response before it starts a container.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import orjson

from cluster.machinery.objects import Key, Object, key_of

log = logging.getLogger(__name__)

MIRROR_ANNOTATION = "kubernetes.io/config.mirror"


class StartedPods:
    """Pods reported by the kubelet, merged with later updates from the API."""

    def __init__(self) -> None:
        self._reported: dict[Key, Object] = {}

    def add(self, pod: Object) -> None:
        address = pod["status"]["podIP"]
        # Drop any earlier Pod with the same IP.
        self._reported = {key: other for key, other in self._reported.items() if other["status"]["podIP"] != address}
        self._reported[key_of(pod)] = pod

    def current(self, key: Key, pod: Object | None) -> Object | None:
        """Merge the API's Pod, which may lack the new IP or be a predecessor, with the kubelet's report."""
        reported = self._reported.get(key)
        if reported is None or pod is None or _identity(reported) != _identity(pod):
            return reported or pod
        addresses = {"podIP": reported["status"]["podIP"], "podIPs": reported["status"].get("podIPs") or []}
        return {**pod, "status": {**(pod.get("status") or {}), **addresses}}

    def deleted(self, pod: Object) -> None:
        """Handle a deleted Pod. A replacement with the same name may already have started."""
        reported = self._reported.get(key_of(pod))
        if reported is not None and _identity(reported) == _identity(pod):
            del self._reported[key_of(pod)]

    def keys(self) -> list[Key]:
        return list(self._reported)


def _identity(pod: Object) -> str:
    """Return the Pod's UID on the node. A mirror Pod has a different UID than its static Pod."""
    metadata = pod["metadata"]
    return str((metadata.get("annotations") or {}).get(MIRROR_ANNOTATION) or metadata.get("uid"))


@contextlib.asynccontextmanager
async def listening(path: Path, started: Callable[[Object], Awaitable[None]]) -> AsyncIterator[None]:
    """Serve the socket, responding to each Pod once `started` returns. Raises OSError if it cannot listen."""

    async def response(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await started(orjson.loads(await reader.read()))
            writer.write(b"in force\n")
            await writer.drain()
        except ConnectionError:
            log.debug("the kubelet started a Pod before its rules were applied")
        except (OSError, orjson.JSONDecodeError) as error:
            log.warning("cannot respond to a Pod start notification: %s", error)
        finally:
            writer.close()

    server = await asyncio.start_unix_server(response, sock=_bound(path))
    async with server:
        yield


def _bound(path: Path) -> socket.socket:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)  # left by the previous run
    sock = socket.socket(socket.AF_UNIX)
    sock.bind(str(path))
    path.chmod(0o600)
    return sock
