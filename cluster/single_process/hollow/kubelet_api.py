"""The kubelet API that all simulated Nodes share on loopback. Its answers are constant, so it needs no credentials."""

import contextlib
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

from aiohttp import web


async def _handle(request: web.BaseRequest) -> web.Response:
    if request.path == "/healthz":
        return web.Response(text="ok")
    if request.path.startswith(("/containerLogs/", "/metrics")):
        return web.Response(text="")  # nothing runs, so there are no logs and no usage
    return web.Response(status=400, text="this Node is simulated and runs no containers")


@contextlib.asynccontextmanager
async def serving(certificate: Path, key: Path) -> AsyncIterator[int]:
    """Serve for the duration of the block, and yield the port."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    runner = web.ServerRunner(web.Server(_handle, access_log=None), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
