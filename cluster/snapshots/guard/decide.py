"""Which of two stores is the current one, and whether a host that has booted may serve. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple


class Store(NamedTuple):
    id: str
    """etcd's cluster ID in hexadecimal. Every restore creates a new one."""
    revision: int

    def replaces(self, other: "Store") -> bool:
        """A restore raises the revision above all that any earlier store has or will have."""
        return self.id != other.id and self.revision > other.revision


class Member(NamedTuple):
    name: str
    """Empty until the member has started."""
    peer_url: str
    client_url: str = ""
    id: str = ""
    is_learner: bool = False


@dataclass(frozen=True, slots=True)
class Known:
    """What a guard last read from its own member. It is saved, because etcd does not respond without a quorum."""

    store: Store
    peers: tuple[Member, ...]


class Successor(NamedTuple):
    """The store that has replaced a host's own."""

    id: str
    client_urls: tuple[str, ...]


def outdated_hosts(stores: Mapping[str, Store | None]) -> list[str]:
    """Return the hosts whose store has been replaced by that of another host."""
    known = {host: store for host, store in stores.items() if store}
    return [host for host, store in known.items() if any(other.replaces(store) for other in known.values())]


def unheard_peers(known: Known, store_ids: Mapping[Member, str]) -> list[str]:
    """Return the voting members that have not reported the same store. Any of them may have taken over."""
    return [peer.name for peer in known.peers if not peer.is_learner and store_ids.get(peer) != known.store.id]
