"""The browser of the web page tests is not disturbed by tests that run beside it."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.federation import chromium
from tests.integration.network.namespaces import lacking, private_loopback
from tests.ports import free_port

pytestmark = [chromium.NEEDS_CHROMIUM, pytest.mark.skipif(bool(lacking()), reason=lacking())]


@pytest.fixture
def browser(tmp_path: Path) -> Iterator[str]:
    with private_loopback(), chromium.browser(tmp_path) as address:
        yield address


def _add_interface(number: int) -> None:
    commands = f"link add a{number} up type veth\naddress add 10.99.{number}.1/24 dev a{number}\n"
    subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)


async def test_requests_survive_changes_of_the_hosts_interfaces(browser: str) -> None:
    async def answer(_request: web.Request) -> web.Response:
        return web.Response(text="answered")

    application = web.Application()
    application.router.add_get("/{any:.*}", answer)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port := free_port()).start()
    try:
        async with chromium.page(browser) as page:
            await page.open(f"http://127.0.0.1:{port}/")
            for number in range(10):
                many = "Promise.all(Array.from({length: 20}, (_, n) => fetch(`/${n}`).then((one) => one.text())))"
                fetching = asyncio.create_task(page.run(many))
                await asyncio.sleep(0.01)
                _add_interface(number)
                assert set(await fetching) == {"answered"}
    finally:
        await runner.cleanup()
