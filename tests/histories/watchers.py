"""Clients that watch continuously, either resuming or requesting the initial state, with or without a selector."""

import asyncio
import contextlib
import random
import time

import aiohttp
import orjson

from tests.histories.clients import COLLECTION, COLORS, seen
from tests.histories.operations import Event, WatchSession
from tests.histories.servers import HEADERS, Servers


class Watcher:
    """A watcher that runs until cancelled. Each session is added to `sessions` when it starts."""

    def __init__(self, number: int, servers: Servers, sessions: list[WatchSession], seed: int) -> None:
        self._number = number
        self._servers = servers
        self._sessions = sessions
        self._random = random.Random(f"watch {seed}/{number}")
        self.color = ("", *COLORS)[number % 3]
        self.reached = 0
        """The revision up to which it has received all events."""
        self._current: WatchSession | None = None
        self._has_initial_state = False
        """Whether the current session has delivered its initial state."""
        self._leave: asyncio.Timeout | None = None
        self._stays = False

    @property
    def is_connected(self) -> bool:
        return self._current is not None and self._leave is not None and not self._leave.expired()

    def stay(self) -> None:
        """Keep the current session, or the next one, open until the end."""
        self._stays = True
        if self._leave is not None and not self._leave.expired():
            self._leave.reschedule(None)

    def mark_live(self) -> None:
        """Mark the open session as having had time to deliver all events."""
        if self._current is not None:
            self._current.live_at_end = True

    async def run(self) -> None:
        async with aiohttp.ClientSession(headers=HEADERS, read_bufsize=1 << 22) as session:
            while True:
                with contextlib.suppress(aiohttp.ClientError, OSError, TimeoutError):
                    async with asyncio.timeout(None if self._stays else self._random.uniform(0.5, 6)) as self._leave:
                        await self._watch(session)
                self._current = self._leave = None
                await asyncio.sleep(0.05)

    async def _watch(self, session: aiohttp.ClientSession) -> None:
        at = self._random.randrange(len(self._servers.apiservers))
        server = self._servers.apiservers[at]
        again = self.reached and self._random.random() < 0.8
        watch = WatchSession(self._number, at, self.reached if again else 0, self.color, time.monotonic())
        query = f"?watch=true&allowWatchBookmarks=true&resourceVersion={watch.since or ''}"
        if not watch.since:
            query += "&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        if self.color:
            query += f"&labelSelector=color%3D{self.color}"
        context = self._servers.context(server)
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=3)
        async with session.get(f"{server.url}{COLLECTION}{query}", ssl=context, timeout=timeout) as response:
            if response.status != 200:
                return
            self._sessions.append(watch)
            self._current, self._has_initial_state = watch, bool(watch.since)
            async for line in response.content:
                if line.endswith(b"\n"):
                    self._take(watch, orjson.loads(line))

    def _take(self, session: WatchSession, line: dict[str, object]) -> None:
        kind, obj = str(line["type"]), line["object"]
        assert isinstance(obj, dict)
        now = time.monotonic()
        if kind == "ERROR":
            session.events.append(Event(kind, None, int(obj["code"]), now))
            self.reached = 0
            return
        revision = int(obj["metadata"]["resourceVersion"])
        initial = (obj["metadata"].get("annotations") or {}).get("k8s.io/initial-events-end") == "true"
        reported = None if kind == "BOOKMARK" else seen(obj)
        session.events.append(Event(kind, reported, revision, now, initial))
        self._has_initial_state = self._has_initial_state or initial
        if self._has_initial_state:
            self.reached = revision
