"""The kubelet proxies the metrics of node services that listen on loopback."""

import pytest
from aiohttp import web

from cluster.kubelet.server.service_metrics import metrics_of


async def listening(response: web.Response) -> tuple[web.ServerRunner, int]:
    async def handle(request: web.BaseRequest) -> web.Response:
        return response if request.path == "/metrics" else web.Response(status=404)

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return runner, runner.addresses[0][1]


async def test_page_is_proxied_unchanged() -> None:
    runner, port = await listening(web.Response(text='up{a="ü"} 1\n'))
    try:
        assert await metrics_of(f"{port}/metrics") == 'up{a="ü"} 1\n'
    finally:
        await runner.cleanup()


async def test_error_names_the_failing_service() -> None:
    runner, port = await listening(web.Response(status=500, text="out of order"))
    try:
        with pytest.raises(OSError, match=f"127.0.0.1:{port}/metrics returned 500: out of order"):
            await metrics_of(f"{port}/metrics")
    finally:
        await runner.cleanup()
    with pytest.raises(OSError, match="does not respond"):
        await metrics_of(f"{port}/metrics")
