"""Cache the Secrets that Ingresses and Gateways refer to."""

import asyncio
import logging
from collections.abc import Callable

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.names import dns_label, dns_subdomain
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound
from cluster.shares.turns import FairQueue

log = logging.getLogger(__name__)

MAX_WATCHES = 40
"""Maximum number of watched Secrets, one connection each. Changes to them apply immediately."""
WATCH_TIMEOUT = 300  # seconds; then check that the Secret is still referenced
POLL_INTERVAL = 15.0  # seconds between reads of each unwatched Secret
RETRY_DELAY = 2.0  # seconds, if the Secret is missing or the apiserver does not respond
MAX_READ_RATE = 50.0  # reads per second for all Secrets together
READERS = 8
TRIES = 5
"""Attempts to read a forbidden Secret. The authorizer may see a new Ingress slightly later than this process."""
MAX_WAIT = 3.0
"""Seconds for which unread Secrets may delay route changes. After that, they count as missing until they are read."""
MAX_INITIAL_WAIT = 60.0
"""The same after a start, when all Secrets are unread and HAProxy still serves the previous routes."""


class ReferencedSecrets:
    """
    Reads and watches Secrets individually, because a node may read referenced Secrets but not list them.

    `changed` is called when a requested Secret appears or changes.
    """

    def __init__(self, client: ApiClient, changed: Callable[[], None]) -> None:
        self._client, self._changed = client, changed
        self._known: dict[Key, Object | None] = {}
        """The value is None if the Secret does not exist."""
        self._unread: dict[Key, int] = {}
        """Secrets not read yet -> number of forbidden attempts."""
        self._due = FairQueue[Key](lambda key: key.namespace)
        self._followed: dict[Key, asyncio.Task[None]] = {}
        self._initial_deadline: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._has_waited = False

    def get(self, key: Key) -> Object | None:
        """Return the Secret, or None if it is missing or not read yet. `changed` is called once it has been read."""
        if key not in self._known and key not in self._unread and _is_valid(key):
            self._unread[key] = 0
            self._due.put_nowait(key)
        return self._known.get(key)

    @property
    def settled(self) -> bool:
        """Whether every requested Secret has been looked up, or the wait for the remaining ones is over."""
        if not self._unread:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._has_waited = None, False
            return True
        if self._timer is None:
            loop = asyncio.get_running_loop()
            if self._initial_deadline is None:
                self._initial_deadline = loop.time() + MAX_INITIAL_WAIT
            self._timer = loop.call_at(max(loop.time() + MAX_WAIT, self._initial_deadline), self._stop_waiting)
        return self._has_waited

    def _stop_waiting(self) -> None:
        log.warning("serving routes without %d Secrets that have not been read yet", len(self._unread))
        self._has_waited = True
        self._changed()

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                for number in range(READERS):
                    tasks.create_task(self._read_loop(), name=f"read Secrets {number}")
        finally:
            for following in self._followed.values():
                following.cancel()
            await asyncio.gather(*self._followed.values(), return_exceptions=True)

    async def _read_loop(self) -> None:
        while True:
            key = await self._due.get()
            try:
                secret = await self._client.get(resources.SECRETS, key.name, namespace=key.namespace)
            except NotFound:
                self._record_secret(key, None)
            except Forbidden:
                self._refused(key)
            except ApiError as error:
                log.warning("cannot read Secret %s, retrying: %s", key, error)
                self._sync_after(RETRY_DELAY, key)
            else:
                self._record_secret(key, secret)

    def _record_secret(self, key: Key, secret: Object | None) -> None:
        before, is_first = self._known.get(key), key in self._unread
        self._unread.pop(key, None)
        self._known[key] = secret
        if secret is None:
            self._sync_after(RETRY_DELAY, key)
        elif len(self._followed) < MAX_WATCHES:
            version = secret["metadata"]["resourceVersion"]
            self._followed[key] = asyncio.create_task(self._follow(key, version), name=f"watch Secret {key}")
        else:
            self._sync_after(POLL_INTERVAL, key)
        if secret != before or (is_first and not self._unread):
            self._changed()

    async def _follow(self, key: Key, version: str) -> None:
        """Watch the Secret until it changes or the watch times out, then read it again."""
        pause = 0.0
        try:
            async for event in self._client.watch(
                resources.SECRETS,
                namespace=key.namespace,
                field_selector=f"metadata.name={key.name}",
                resource_version=version,
                timeout_seconds=WATCH_TIMEOUT,
            ):
                if event.type != "BOOKMARK":
                    break
        except ApiError as error:
            log.debug("the watch of Secret %s ended: %s", key, error)
            pause = RETRY_DELAY
        del self._followed[key]
        self._sync_after(pause, key)

    def _refused(self, key: Key) -> None:
        if key not in self._unread:  # no longer referenced; a later `get` starts over
            if self._known.pop(key, None) is not None:
                self._changed()
            return
        self._unread[key] += 1
        if self._unread[key] < TRIES:
            self._sync_after(RETRY_DELAY / TRIES, key)
            return
        del self._unread[key]
        self._known[key] = None
        self._sync_after(POLL_INTERVAL, key)
        self._changed()

    def _sync_after(self, seconds: float, key: Key) -> None:
        least = len(self._known) / MAX_READ_RATE
        asyncio.get_running_loop().call_later(max(seconds, least), self._due.put_nowait, key)


def _is_valid(key: Key) -> bool:
    """Return whether a Secret can have this name. Annotations can contain any text."""
    return len(key.name) <= 253 and not dns_subdomain(key.name) and not dns_label(key.namespace)
