"""Limits the number of watches of a tenant, and the events that wait in the apiserver for its slow clients."""

import contextlib
import logging
from collections.abc import Iterator
from typing import Protocol

from cluster.apiserver.limits.share import WHOLE, Share
from cluster.apiserver.limits.tenants import tenant_of
from cluster.apiserver.requests import UserInfo
from cluster.machinery.status_errors import TooManyRequests

log = logging.getLogger(__name__)

WATCH_LIMIT = 5000
UNSENT_LIMIT = 64 << 20
"""The maximum number of unsent bytes of all watches of a tenant."""
_CONTROLLER_MANAGER = "system:kube-controller-manager"


class Buffered(Protocol):
    """The connection of a watch."""

    def get_write_buffer_size(self) -> int: ...

    def is_closing(self) -> bool: ...

    def abort(self) -> None: ...


class WatchBudget:
    """The watches of one tenant."""

    def __init__(self, tenant: str, share: Share = WHOLE) -> None:
        self._tenant = tenant
        self.watches = 0
        self._unsent: dict[Buffered, int] = {}
        """The last reported size of each buffer. The client may have read some of it since."""
        self._total = 0
        self._limit = max(share.of(UNSENT_LIMIT), UNSENT_LIMIT // 4)
        """A worker process has at least enough for one client to fall behind during a burst."""

    def report(self, connection: Buffered, unsent: int) -> None:
        """Record the size of a buffer. Above the limit, disconnect the clients that are furthest behind."""
        self._total += unsent - self._unsent.get(connection, 0)
        self._unsent[connection] = unsent
        if self._total <= self._limit:
            return
        self._unsent = {
            transport: transport.get_write_buffer_size() for transport in self._unsent if not transport.is_closing()
        }
        self._total = sum(self._unsent.values())
        if self._total <= self._limit:
            return
        log.warning("closing the slowest watches of %s: %d bytes of events are unread", self._tenant, self._total)
        for slowest in sorted(self._unsent, key=self._unsent.__getitem__, reverse=True):
            if self._total <= self._limit * 3 // 4:
                break
            self.forget(slowest)
            slowest.abort()

    def forget(self, connection: Buffered) -> None:
        self._total -= self._unsent.pop(connection, 0)


class WatchBudgets:
    def __init__(self, share: Share = WHOLE) -> None:
        self._share = share
        self._budgets: dict[str, WatchBudget] = {}

    @contextlib.contextmanager
    def watching(self, user: UserInfo) -> Iterator[WatchBudget]:
        """Count a watch while the block runs. Raises TooManyRequests."""
        tenant = tenant_of(user)
        budget = self._budgets.setdefault(tenant, WatchBudget(tenant, self._share))
        # The garbage collector and the quota controller watch every kind.
        exempt = "system:masters" in user.groups or user.name == _CONTROLLER_MANAGER
        if budget.watches >= self._share.of(WATCH_LIMIT) and not exempt:
            raise TooManyRequests(f"too many open watches for {tenant}: limit is {WATCH_LIMIT}", retry_after=10)
        budget.watches += 1
        try:
            yield budget
        finally:
            budget.watches -= 1
            if not budget.watches:
                del self._budgets[tenant]
