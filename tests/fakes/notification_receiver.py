"""An HTTP server that records notifications. It runs in a thread, or in the test's event loop."""

import asyncio
import contextlib
import json
import threading
import time

from aiohttp import web


class Listener:
    def __init__(self):
        self.url = ""
        self.status = 200
        self.text = ""
        self.attempts = 0
        self.accepted = []
        """The path and the JSON body of each request."""
        self.arrivals = []
        """The `time.monotonic` of each accepted request."""

    async def handle(self, request):
        body = await request.read()
        self.attempts += 1
        if self.status == 200:
            self.arrivals.append(time.monotonic())
            self.accepted.append((request.path, json.loads(body or "null")))
        return web.Response(status=self.status, text=self.text)

    def bodies(self, path="/hook"):
        return [body for at, body in list(self.accepted) if at == path]

    def told(self):
        return [(body["status"], body["kind"], body["subject"]) for body in self.bodies()]


@contextlib.asynccontextmanager
async def serving(address="127.0.0.1"):
    listener, app = Listener(), web.Application()
    app.router.add_route("*", "/{path:.*}", listener.handle)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, address, 0).start()
        listener.url = f"http://{address}:{runner.addresses[0][1]}"
        yield listener
    finally:
        await runner.cleanup()


@contextlib.contextmanager
def listening(address="127.0.0.1"):
    loop, exits = asyncio.new_event_loop(), contextlib.AsyncExitStack()
    listener = loop.run_until_complete(exits.enter_async_context(serving(address)))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield listener
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.run_until_complete(exits.aclose())
        loop.close()
