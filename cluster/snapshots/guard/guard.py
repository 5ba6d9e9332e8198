"""One pass of the guard. Every step is idempotent, so a pass that fails or is killed is simply repeated."""

import contextlib
import json
import logging
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from cluster.snapshots.guard import layout
from cluster.snapshots.guard.decide import Known, Member, Store, Successor, unheard_peers
from cluster.snapshots.guard.gateway import Gateway, GatewayError
from cluster.snapshots.guard.host import Host

log = logging.getLogger(__name__)


@dataclass
class Guard:
    host: Host
    etcd: Gateway
    name: str
    peer_url: str
    own_url: str
    """The client URL of the member on this host."""
    waits_for_all: bool
    _has_asked: bool = False

    def check_peers(self) -> None:
        """Decide whether the host may serve. This does not wait for its own member. Raises OSError."""
        known, successor = self.host.known(), self.host.successor()
        if known and not successor:
            if self.waits_for_all and not self.host.is_confirmed() and not self.host.is_held():
                self.host.hold(f"{layout.WAITING}the other members")  # in case this process fails
            with ThreadPoolExecutor() as threads:
                store_ids = dict(zip(known.peers, threads.map(self._store_id_of, known.peers), strict=True))
            successor = self._find_successor(known, store_ids)
            unheard = unheard_peers(known, store_ids)
            if not successor and unheard and self.waits_for_all and not self.host.is_confirmed():
                self._hold(f"{layout.WAITING}{', '.join(unheard)}, which may have taken over")
                return
        if successor:
            self._give_way(successor)
        else:
            self.host.confirm()

    def check_store(self) -> None:
        """Act on the keys in the store, or take the next step of rejoining. Raises OSError or GatewayError."""
        if successor := self.host.successor():
            self._rejoin(successor)
            return
        store, keys = self.etcd.read(self.own_url)
        members, known = self.etcd.members(self.own_url), self.host.known()
        peers = tuple(sorted(member for member in members if member.peer_url != self.peer_url))
        if known is None or (known.store.id, known.peers) != (store.id, peers):
            self.host.save_known(Known(store, peers))
        if notice := keys.get(layout.REPLACED + store.id):
            self._give_way(Successor(*json.loads(notice)))
        elif self.host.is_confirmed():
            self._inform_others(store, members, keys)
        elif not self._has_asked:
            self.etcd.put(self.own_url, layout.ASKING + self.name)
            self._has_asked = True
        elif layout.ASKING + self.name not in keys:
            self.host.confirm()

    def _hold(self, reason: str) -> None:
        if self.host.hold(reason):
            log.warning("not serving: %s", reason)

    def _store_id_of(self, peer: Member) -> str:
        try:
            return self.etcd.store_id_of_peer(peer.peer_url)
        except GatewayError:
            return ""

    def _find_successor(self, known: Known, store_ids: Mapping[Member, str]) -> Successor | None:
        for peer in known.peers:
            if peer.client_url and store_ids[peer] not in ("", known.store.id):
                with contextlib.suppress(GatewayError):  # it is starting, and the next pass asks again
                    store, _ = self.etcd.read(peer.client_url)
                    if store.replaces(known.store):
                        return _successor(store, self.etcd.members(peer.client_url))
        return None

    def _inform_others(self, store: Store, members: list[Member], keys: Mapping[str, str]) -> None:
        """Answer the hosts that have booted, and tell the excluded ones, which may be unable to ask."""
        for key in keys:
            if key.startswith(layout.ASKING) or key in (layout.INVITED + self.name, layout.EXCLUDED + self.name):
                self.etcd.delete(self.own_url, key)
        for url in (url for key, url in keys.items() if key.startswith(layout.EXCLUDED)):
            with contextlib.suppress(GatewayError):  # it has not returned
                if store.replaces(other := self.etcd.read(url)[0]):
                    self.etcd.put(url, layout.REPLACED + other.id, json.dumps(_successor(store, members)))

    def _give_way(self, successor: Successor) -> None:
        if self.host.successor() is None:
            self.host.save_successor(successor)
        if not self.host.is_held() or self.host.known():
            self._hold("a restore has replaced its store")
        if self.host.known():  # data without this file was received while rejoining
            self.host.retire_store()

    def _rejoin(self, successor: Successor) -> None:
        if self.host.known():
            return  # the earlier store has not been retired yet
        url, keys = self._reach(successor)
        members = self.etcd.members(url)
        own = next((member for member in members if member.peer_url == self.peer_url), None)
        if own and not own.is_learner and self.host.has_data():
            self.host.forget_successor()
            self.host.confirm()
            log.info("rejoined as a voting member")
        elif layout.INVITED + self.name not in keys:
            self._hold("a restore has replaced its store, and it may not rejoin")
        elif own is None:
            self.etcd.add_learner(url, self.peer_url)
            self.host.start_member(self.etcd.members(url), self.name)
        elif not own.name:
            self.host.start_member(members, self.name)
        elif self.host.has_data():
            self.etcd.promote(url, own)
        else:
            self.etcd.remove(url, own)  # etcd does not let a member start without data twice

    def _reach(self, successor: Successor) -> tuple[str, dict[str, str]]:
        for url in successor.client_urls:
            with contextlib.suppress(GatewayError):
                store, keys = self.etcd.read(url)
                if store.id == successor.id or layout.INVITED + self.name in keys:
                    return url, keys
        raise GatewayError(f"no member of the current store responds at {', '.join(successor.client_urls)}")


def _successor(store: Store, members: list[Member]) -> Successor:
    return Successor(store.id, tuple(member.client_url for member in members if not member.is_learner))
