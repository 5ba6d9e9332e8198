"""
Notice when another program changes one of kube-proxy's nftables tables, without listing their contents.

The kernel announces each transaction with the tables that it changes, and counts the transactions. This process does
not listen during its own, because the kernel would then build a message for each of their many elements. The counter
shows whether it has missed another one. Source: linux/netfilter/nf_tables.h.
"""

import asyncio
import socket
import threading
from collections.abc import Callable

from cluster.clock import monotonic
from cluster.kube_proxy.nftables import Nftables, NftablesError, table_exists
from cluster.net.families import IPV4, IPV6, Family
from cluster.process import netlink
from cluster.process.host_items import HostItem

PRECAUTION_PERIOD = 60.0
"""
Minimum seconds between replacements of a table that may be intact. Without it, a program that changes its own tables
all the time would do so during each replacement, and cause the next.
"""
_SOL_NETLINK, _JOIN, _LEAVE, _GROUP = 270, 1, 2, 7
_NEW_GENERATION, _GET_GENERATION = 10 << 8 | 15, 10 << 8 | 16
_FAMILIES: dict[int, Family] = {socket.AF_INET: IPV4, socket.AF_INET6: IPV6}
_Table = tuple[str, Family]


class WatchedNftables:
    """Runs all scripts of this process, and so can tell its changes from those of others. Raises OSError."""

    def __init__(self, nftables: Nftables) -> None:
        self._nftables = nftables
        self._lock = threading.Lock()
        self._requests = netlink.open_channel(netlink.NETFILTER)
        self._notifications = netlink.open_channel(netlink.NETFILTER, 1 << _GROUP - 1)
        self._expected_generation = self._generation()
        self._next_precaution: dict[_Table, float] = {}
        """Has an entry for each watched table."""
        self._changed: set[_Table] = set()
        self._uncertain: set[_Table] = set()

    def close(self) -> None:
        with self._lock:
            self._requests.close()
            self._notifications.close()

    def run(self, text: str) -> str:
        if text.startswith("list "):
            return self._nftables.run(text)
        with self._lock:
            self._notifications.setsockopt(_SOL_NETLINK, _LEAVE, _GROUP)
            try:
                output = self._nftables.run(text)
                self._expected_generation += 1
                return output
            finally:
                self._notifications.setsockopt(_SOL_NETLINK, _JOIN, _GROUP)

    async def keep(self, name: str, family: Family, replace: Callable[[], None]) -> None:
        """Call `replace` whenever another program has changed the table. Runs until cancelled."""

        async def reconcile() -> bool:
            if changed := await asyncio.to_thread(self.was_changed, name, family):
                replace()
            return changed

        def may_differ() -> bool:
            if not self._lock.acquire(blocking=False):
                return True
            try:
                return bool(self._changed or self._uncertain) or self._generation() != self._expected_generation
            finally:
                self._lock.release()

        await HostItem(f"the nftables table {family.word} {name}", reconcile, NftablesError).keep(may_differ)

    def was_changed(self, name: str, family: Family) -> bool:
        """Return whether another program may have changed the table since the last call. Blocking."""
        table = name, family
        with self._lock:
            next_precaution = self._next_precaution.setdefault(table, 0.0)
            self._read_notifications()
            if table not in self._changed:
                if table not in self._uncertain:
                    return False
                if monotonic() < next_precaution and table_exists(self._nftables, name, family):
                    return False
                self._next_precaution[table] = monotonic() + PRECAUTION_PERIOD
            self._changed.discard(table)
            self._uncertain.discard(table)
            return True

    def _read_notifications(self) -> None:
        for kind, payload in netlink.pending(self._notifications):
            if kind == _NEW_GENERATION:
                self._expected_generation += 1
            elif kind == netlink.OVERRUN:
                self._uncertain.update(self._next_precaution)
            elif family := _FAMILIES.get(payload[0]):
                # The first attribute of a chain, rule, set or element is the name of its table.
                name = netlink.attributes(payload[4:]).get(1, b"").rstrip(b"\0").decode(errors="replace")
                if (name, family) in self._next_precaution:
                    self._changed.add((name, family))
        if (generation := self._generation()) != self._expected_generation:
            self._expected_generation = generation
            self._uncertain.update(self._next_precaution)

    def _generation(self) -> int:
        netlink.send(self._requests, _GET_GENERATION, netlink.REQUEST, bytes(4))
        kind, payload = next(netlink.messages(self._requests.recv(4096)))
        if kind != _NEW_GENERATION:
            raise OSError("the kernel does not report the generation of nftables; the process needs CAP_NET_ADMIN")
        return int.from_bytes(netlink.attributes(payload[4:])[1])
