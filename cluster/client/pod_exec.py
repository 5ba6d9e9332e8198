"""
Run a command in a Pod through the API, as `kubectl exec` does: a WebSocket whose frames begin with a channel number.

Source: Kubernetes API, `GET /api/v1/namespaces/{namespace}/pods/{name}/exec`, subprotocol v5.channel.k8s.io.
"""

import contextlib
import json
from collections.abc import AsyncIterator, Sequence

import aiohttp

from cluster.api.resources import PODS
from cluster.client.server_pool import ServerPool
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ServiceUnavailable, from_status
from cluster.net.connection_errors import why

PROTOCOLS = ("v5.channel.k8s.io", "v4.channel.k8s.io")
STDIN, STDOUT, STDERR, _STATUS = range(4)
_FRAME_BYTES = 256 * 1024


class PodCommand:
    """A running command."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self.status = b""
        """The final Status object. It stays empty if the connection is lost."""

    async def write(self, data: bytes) -> None:
        for start in range(0, len(data), _FRAME_BYTES):
            await self._socket.send_bytes(bytes([STDIN]) + data[start : start + _FRAME_BYTES])

    async def read(self) -> tuple[int, bytes] | None:
        """Return the channel and the data of the next output, or None at the end."""
        async for message in self._socket:
            if message.type is aiohttp.WSMsgType.BINARY and message.data:
                if message.data[0] in (STDOUT, STDERR):
                    return message.data[0], message.data[1:]
                if message.data[0] == _STATUS:
                    self.status = (self.status + message.data[1:])[:_FRAME_BYTES]
        return None


def exec_query(argv: Sequence[str]) -> list[tuple[str, str]]:
    return [("stdout", "true"), ("stderr", "true"), *(("command", word) for word in argv)]


@contextlib.asynccontextmanager
async def pod_command(
    client: ServerPool, pod: Key, container: str, argv: Sequence[str], *, stdin: bool = False
) -> AsyncIterator[PodCommand]:
    """Start a command, whose output the block must read to the end. Raises ApiError."""
    query = [*exec_query(argv), ("container", container), ("stdin", str(stdin).lower())]
    try:
        async with await client.websocket(PODS.path(pod.namespace, pod.name, "exec"), query, PROTOCOLS) as socket:
            yield (command := PodCommand(socket))
    except aiohttp.WSServerHandshakeError as error:
        raise from_status(f"pods/exec for Pod {pod.name} returned HTTP {error.status}", error.status) from error
    except (aiohttp.ClientError, ConnectionError, TimeoutError) as error:
        raise ServiceUnavailable(f"the connection to Pod {pod.name} failed: {why(error)}") from error
    if not command.status:
        raise ServiceUnavailable(f"the connection to Pod {pod.name} closed before its command ended")


def exit_code_of(status: bytes) -> int:
    """Return the exit code in a Status object: 0 for Success, the command's code, or 1 if there is none."""
    if not status:
        return 1
    reported = json.loads(status)
    if reported.get("status") == "Success":
        return 0
    causes = reported.get("details", {}).get("causes", [])
    return next((int(cause["message"]) for cause in causes if cause.get("reason") == "ExitCode"), 1)
