"""Servers for probes and hooks, on the node's address: HTTP and HTTPS with scripted responses, and gRPC health."""

import asyncio
import contextlib
import fnmatch
import re
import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from cluster.machinery.objects import Object
from cluster.pki.self_signed import make_self_signed

HTTP_PORT, HTTPS_PORT, GRPC_PORT, EMPTY_GRPC_PORT = 780, 743, 750, 751
"""Fixed ports do not collide, because each node has its own address."""
SCENARIO_HEADER = "X-Scenario"
_HEALTH = {b"": 1, b"serving": 1, b"not-serving": 2, b"unknown": 0}


class HttpTarget:
    """
    Sends each scenario its responses byte for byte, and records its requests.

    A response is `{"text": ..., "target": GLOB, "hold": BOOL}`. With `hold`, the connection stays open afterwards.
    """

    def __init__(self, responses: Mapping[str, Sequence[Object]]) -> None:
        """`responses` is by namespace, which a request gives in `SCENARIO_HEADER`."""
        self._responses = responses
        self.requests: dict[str, list[str]] = defaultdict(list)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, OSError):
            start = await reader.readexactly(4)
            if start != b"GET ":  # a TLS handshake
                writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
                await reader.read()
                return
            request = (start + await reader.readuntil(b"\r\n\r\n")).decode(errors="backslashreplace")
            namespace = re.search(f"(?i){SCENARIO_HEADER}: (\\S+)", request)[1]
            self.requests[namespace].append(request)
            target = request.split(" ")[1]
            response = next(r for r in self._responses[namespace] if fnmatch.fnmatchcase(target, r.get("target", "*")))
            writer.write(response["text"].replace("$NODE_IP", writer.get_extra_info("sockname")[0]).encode("latin-1"))
            if response.get("hold"):
                await reader.read()


def request_lines(request: str) -> list[str]:
    """Return the lines of a request, without the kubelet's version."""
    return re.sub(r"(kube-\w+)/\S+", r"\1/$VERSION", request).split("\r\n")


def _check_health(request: bytes, context: grpc.ServicerContext) -> bytes:
    status = _HEALTH.get(request[2:])
    if status is None:
        context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
    return bytes([0x08, status]) if status else b""


@contextlib.asynccontextmanager
async def serving_targets(http: HttpTarget, address: str, directory: Path) -> AsyncIterator[None]:
    certificate, key = directory / "target.crt", directory / "target.key"
    make_self_signed(certificate, key, ["target.test"], [])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    methods = {"Check": grpc.unary_unary_rpc_method_handler(_check_health)}
    health = grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)
    async with contextlib.AsyncExitStack() as stack:
        for port, context in ((HTTP_PORT, None), (HTTPS_PORT, tls)):
            await stack.enter_async_context(await asyncio.start_server(http.serve, address, port, ssl=context))
        for port, handlers in ((GRPC_PORT, [health]), (EMPTY_GRPC_PORT, [])):
            server = grpc.server(stack.enter_context(ThreadPoolExecutor(2)), handlers)
            server.add_insecure_port(f"{address}:{port}")
            server.start()
            stack.callback(server.stop, None)
        yield
