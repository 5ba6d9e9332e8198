"""Handling of HTTP responses by probes and hooks."""

from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from cluster.kubelet.containers.handlers import HandlerFailed, Handlers
from cluster.machinery.objects import Object
from tests.fakes.fake_runtime import FakeRuntime

CONTAINER: Object = {"name": "main", "ports": [{"name": "web", "containerPort": 1}]}


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """A server that returns status CODE at /CODE and redirects /to/HOST/PATH to that host and path."""

    async def response(request: web.BaseRequest) -> web.StreamResponse:
        first, _, rest = request.path.strip("/").partition("/")
        if first == "agent":
            return web.Response(
                text=request.headers.get("User-Agent", ""), status=200 if "Accept" in request.headers else 500
            )
        if first != "to":
            return web.Response(status=int(first), text="body")
        host, _, path = rest.partition("/")
        target = f"/{path}" if host == "self" else f"http://{host}:{request.url.port}/{path}"
        return web.Response(status=302, headers={"Location": target})

    runner = web.ServerRunner(web.Server(response))
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    yield runner.addresses[0][1]
    await runner.cleanup()


@pytest.mark.parametrize(
    ("path", "warning", "failure"),
    [
        ("/204", "", ""),
        ("/to/self/200", "", ""),
        ("/to/localhost/200", "Probe terminated redirects, Response body: ", ""),
        ("/to/self/404", "", "HTTP probe failed with statuscode: 404"),
        ("/500", "", "HTTP probe failed with statuscode: 500"),
        ("/agent", "", ""),
    ],
)
async def test_probe_does_not_follow_redirects_to_other_hosts(port: int, path: str, warning: str, failure: str) -> None:
    assert await probed(path, port) == (warning, failure)


async def probed(path: str, port: int) -> tuple[str, str]:
    """Run an HTTP probe and return (warning, failure message)."""
    handlers = Handlers(FakeRuntime())
    try:
        return await handlers.probe({"httpGet": {"path": path, "port": port}}, CONTAINER, "id", "127.0.0.1", 1), ""
    except HandlerFailed as failure:
        return "", str(failure)


async def test_hook_accepts_any_status_and_falls_back_to_http(port: int) -> None:
    handlers, warnings = Handlers(FakeRuntime()), []
    hook = {"httpGet": {"path": "/500", "port": port, "scheme": "HTTPS"}}
    await handlers.hook(hook, CONTAINER, "id", "127.0.0.1", lambda *warning: warnings.append(warning))
    assert [reason for reason, _ in warnings] == ["LifecycleHTTPFallback"]
