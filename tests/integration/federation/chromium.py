"""Drives a headless Chromium through the DevTools protocol."""

import asyncio
import base64
import contextlib
import itertools
import json
import pathlib
import shutil
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any

import aiohttp
import psutil
import pytest

from tests.integration.control_plane_processes import process
from tests.waiting import TIMEOUT

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
NEEDS_CHROMIUM = pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed: apt-get install chromium")
_FLAGS = (
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--hide-scrollbars",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    "--disable-sync",
    # Each window would also render Chromium's toolbar and address bar as web pages.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,InitialWebUI,WebUIReloadButton,"
    "PreloadTopChromeWebUI,SpareRendererForSitePerProcess",
    "--remote-debugging-port=0",
)
_WITHOUT_NETLINK = (sys.executable, "-m", "tests.without_netlink")
START_SECONDS = 40.0


class Page:
    """
    One tab. Console errors and CSP violations are collected in `complaints`, unless they contain a string in
    `expected`.
    """

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self.complaints: list[str] = []
        self.expected: tuple[str, ...] = ()
        self.asked: list[str] = []
        """The URL of each request and WebSocket."""

    async def listen(self) -> None:
        async for message in self._socket:
            reported = json.loads(message.data)
            if "id" in reported:
                self._waiting.pop(reported["id"]).set_result(reported)
            elif reported["method"] == "Network.requestWillBeSent":
                self.asked.append(reported["params"]["request"]["url"])
            elif reported["method"] == "Network.webSocketCreated":
                self.asked.append(reported["params"]["url"])
            elif (complaint := _complaint(reported)) and not any(word in complaint for word in self.expected):
                self.complaints.append(complaint)

    async def send(self, method: str, **params: Any) -> dict[str, Any]:
        number = next(self._numbers)
        response = self._waiting[number] = asyncio.get_running_loop().create_future()
        await self._socket.send_str(json.dumps({"id": number, "method": method, "params": params}))
        reported = await asyncio.wait_for(response, TIMEOUT)
        assert "error" not in reported, (method, reported)
        found: dict[str, Any] = reported["result"]
        return found

    async def run(self, script: str) -> Any:
        """Evaluate an expression in the page and return its awaited value."""
        reported = await self.send("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in reported, (script, reported["exceptionDetails"])
        return reported["result"].get("value")

    async def until(self, script: str, seconds: float = TIMEOUT) -> None:
        """Wait until the expression is truthy."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not await self.run(f"Boolean({script})"):  # noqa: ASYNC110
                    await asyncio.sleep(0.03)
                return
        shown = await self.run("document.body.innerText")
        raise AssertionError(f"not within {seconds} s: {script}\n{self.complaints}\n{shown}")

    async def open(self, url: str) -> None:
        """Load a URL and its subresources."""
        await self.send("Page.navigate", url=url)
        await self.until("document.readyState === 'complete'")

    async def type(self, text: str) -> None:
        await self.send("Input.insertText", text=text)

    async def press(self, key: str, *, control: bool = False, shift: bool = False) -> None:
        code = {"Enter": 13, "Tab": 9, "Escape": 27, "ArrowDown": 40, "ArrowRight": 39, "End": 35, " ": 32}.get(key, 0)
        code = code or (ord(key.upper()) if len(key) == 1 else 0)
        held = 2 * control + 8 * shift
        given = {"key": key, "code": key, "windowsVirtualKeyCode": code, "modifiers": held}
        text = {"text": "\r"} if key == "Enter" else {"text": " "} if key == " " else {}
        await self.send("Input.dispatchKeyEvent", type="keyDown", **given, **text)
        await self.send("Input.dispatchKeyEvent", type="keyUp", **given)

    async def size(self, width: int, height: int) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        await self.send("Emulation.setDeviceMetricsOverride", **metrics)

    async def screenshot(self) -> bytes:
        """Return a PNG screenshot for manual inspection."""
        return base64.b64decode((await self.send("Page.captureScreenshot", format="png"))["data"])


def _complaint(reported: dict[str, Any]) -> str:
    params = reported["params"]
    match reported["method"]:
        case "Runtime.exceptionThrown":
            details = params["exceptionDetails"]
            return str((details.get("exception") or {}).get("description") or details["text"])
        case "Log.entryAdded" if params["entry"]["level"] == "error":
            entry = params["entry"]
            return f"{entry['source']}: {entry['text']} {entry.get('url', '')}"
        case "Audits.issueAdded" if params["issue"]["code"] == "ContentSecurityPolicyIssue":
            return json.dumps(params["issue"])
        case _:
            return ""


def _import_authorities(home: pathlib.Path, files: Sequence[pathlib.Path]) -> None:
    """Create the user's certificate database with `certutil`, from Debian's libnss3-tools."""
    database = home / ".pki" / "nssdb"
    database.mkdir(parents=True)
    certutil = ("certutil", "-d", f"sql:{database}")
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    for file in files:
        subprocess.run([*certutil, "-A", "-t", "C,,", "-n", str(file), "-i", file], check=True)


@contextlib.contextmanager
def browser(home: pathlib.Path, authorities: Sequence[pathlib.Path] | None = None) -> Iterator[str]:
    """
    Start a browser with one empty tab and yield its DevTools address.

    Args:
        authorities: The CA files to import, as a user would. Without the list, the browser accepts any certificate.
    """
    assert CHROMIUM is not None
    home.mkdir(parents=True, exist_ok=True)
    profile, log = home / "profile", home / "chromium.log"
    port = profile / "DevToolsActivePort"
    flags = [*_FLAGS, f"--user-data-dir={profile}"]
    if authorities is None:
        flags.append("--ignore-certificate-errors")
    else:
        _import_authorities(home, authorities)
    with process(log, "env", f"HOME={home}", *_WITHOUT_NETLINK, CHROMIUM, *flags, "about:blank") as running:
        deadline = time.monotonic() + START_SECONDS
        while not (port.exists() and port.read_text().strip()):
            assert time.monotonic() < deadline, log.read_text(errors="replace")[-2000:]
            time.sleep(0.05)
        try:
            yield f"http://127.0.0.1:{port.read_text().split()[0]}"
        finally:
            # they would outlive the browser and keep writing
            for helper in psutil.Process(running.pid).children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    helper.kill()
            running.kill()


@contextlib.asynccontextmanager
async def page(address: str) -> AsyncIterator[Page]:
    """Yield a new tab with isolated storage."""
    async with aiohttp.ClientSession() as session:
        async with session.get(f"{address}/json/version") as response:
            whole = (await response.json())["webSocketDebuggerUrl"]
        async with session.ws_connect(whole) as control:
            alone = await _ask(control, 1, "Target.createBrowserContext")
            context = alone["browserContextId"]
            made = await _ask(control, 2, "Target.createTarget", url="about:blank", browserContextId=context)
            url = f"{address.replace('http', 'ws')}/devtools/page/{made['targetId']}"
            async with session.ws_connect(url, max_msg_size=0) as socket:
                found = Page(socket)
                listening = asyncio.create_task(found.listen())
                try:
                    for domain in ("Page", "Runtime", "Log", "Audits", "Network"):
                        await found.send(f"{domain}.enable")
                    yield found
                finally:
                    listening.cancel()
            await _ask(control, 3, "Target.disposeBrowserContext", browserContextId=context)


async def _ask(control: aiohttp.ClientWebSocketResponse, number: int, method: str, **params: Any) -> dict[str, Any]:
    await control.send_str(json.dumps({"id": number, "method": method, "params": params}))
    while True:
        reported = await control.receive_json(timeout=TIMEOUT)
        if reported.get("id") == number:
            assert "error" not in reported, (method, reported)
            found: dict[str, Any] = reported["result"]
            return found
