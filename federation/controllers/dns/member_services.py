"""
Watches Services and their endpoints in each member cluster, for the DNS controller.

An unreachable member keeps its last known state. When it recovers it is relisted on new connections, because the old
watches may have missed events. Until the relist completes, the old state is served and marked as not current.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.machinery.objects import Key, Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.controllers.dns.member_view import MemberView
from federation.dns.addresses import AUTO, ServiceFacts
from federation.dns.probes.targets import Exposure
from federation.dns.request_paths import Host
from federation.membership.health import READY, SUSPECT
from federation.membership.member_clients import Member, MemberClients, MemberError, secret_name

log = logging.getLogger(__name__)

USER_AGENT = "hanse-federation-dns"
RESTART_SECONDS = 5.0  # seconds before a watch restarts after malformed data


@dataclass
class _Watched:
    """The watch of one member. `view` serves reads, and `coming` replaces it once `task` has synced it."""

    member: Member
    coming: MemberView
    task: "asyncio.Task[None] | None"
    view: MemberView | None = None
    phase: str = READY


@dataclass
class MemberServices:
    """
    Provides Service facts from all member clusters.

    Args:
        clusters: informer of Clusters, run by the caller.
        secrets: informer of the Secrets in federation-system.
        federation: federation credentials, used to reach pull-mode members through their tunnels.
    """

    clusters: Informer
    secrets: Informer
    federation: ClientConfig
    _listeners: list[Callable[[Key], None]] = field(default_factory=list)
    _watched: dict[str, _Watched] = field(default_factory=dict)
    _waiting: dict[str, set[Key]] = field(default_factory=dict)
    """The objects whose current facts each member could not give yet. It need not have them."""
    _wake: asyncio.Event = field(default_factory=asyncio.Event)

    def __post_init__(self) -> None:
        def wake(*_: Object) -> None:
            self._wake.set()

        def changed(old: Object, new: Object) -> None:
            if _relevant_fields(old) != _relevant_fields(new):
                self._wake.set()

        self.clusters.add_handler(wake, changed, wake)
        self.secrets.add_handler(wake, wake, wake)

    def facts(self, cluster: str, service: Key, source: str = AUTO, host: Host | None = None) -> ServiceFacts | None:
        """Return the facts of an object or of one of its hosts, or None. An unreachable member returns its last."""
        facts = self._facts(cluster, service, source, host)
        if facts is None or not facts.current:
            self._waiting.setdefault(cluster, set()).add(service)
        return facts

    def _facts(self, cluster: str, service: Key, source: str, host: Host | None) -> ServiceFacts | None:
        watched = self._watched.get(cluster)
        if watched is None or watched.view is None:
            return None
        try:
            service_facts = watched.view.host_facts(host) if host else watched.view.facts(service, source)
        except (AttributeError, KeyError, TypeError, ValueError):
            log.exception("cluster %s returned malformed data for Service %s", cluster, service)
            return ServiceFacts((), (), 0)
        current = watched.view is watched.coming and watched.task is not None
        return service_facts if service_facts is None or current else replace(service_facts, current=False)

    def exposure(self, cluster: str, service: Key, source: str) -> Exposure | None:
        """Return where clients reach the Service, or None if unknown."""
        view = self._watched[cluster].view if cluster in self._watched else None
        try:
            return view.exposure(service, source) if view else None
        except (AttributeError, KeyError, TypeError, ValueError):
            log.exception("cluster %s returned malformed ports for Service %s", cluster, service)
            return Exposure({})

    def on_change(self, call: Callable[[Key], None]) -> None:
        """Register a callback for each Service whose facts change in any member."""
        self._listeners.append(call)

    async def run(self) -> None:
        """Run until cancelled."""
        clients = MemberClients(USER_AGENT, self.federation)
        try:
            async with asyncio.TaskGroup() as tasks:
                await self.clusters.wait_synced()
                await self.secrets.wait_synced()
                while True:
                    self._wake.clear()
                    await self._sync_watches(clients, tasks)
                    await self._wake.wait()
        finally:
            await clients.close()

    async def _sync_watches(self, clients: MemberClients, tasks: asyncio.TaskGroup) -> None:
        """Start watching healthy members and stop watching the others."""
        present = {cluster["metadata"]["name"]: cluster for cluster in self.clusters.list()}
        for name in [name for name in self._watched if name not in present]:
            self._waiting.pop(name, None)
            await self._stop(self._watched.pop(name))
        for name, cluster in present.items():
            await self._sync_watch(name, cluster, clients, tasks)
        await clients.close_unused(present)

    async def _sync_watch(self, name: str, cluster: Object, clients: MemberClients, tasks: asyncio.TaskGroup) -> None:
        watched = self._watched.get(name)
        phase = (cluster.get("status") or {}).get("phase") or "Pending"
        if phase not in (READY, SUSPECT) or cluster["metadata"].get("deletionTimestamp"):
            if watched is not None and watched.phase != phase:
                watched.phase = phase
                await self._stop(watched)
            return
        try:
            member = clients.member(cluster, self.secrets.get(Key(SYSTEM_NAMESPACE, secret_name(cluster))))
        except MemberError as error:
            log.warning("cannot watch Services in cluster %s: %s", name, error)
            return
        came_back = watched is not None and phase == READY and watched.phase != READY
        if watched is not None and watched.member is member and not came_back:
            watched.phase = phase
            return
        if watched is not None:
            await self._stop(watched)
        before = watched.view if watched is not None else None
        new_view = MemberView(
            name,
            member.client,
            self._notify,
            lambda: self._activate_view(name, new_view),
            nodes=before is not None and before.nodes_wanted,
        )
        task = tasks.create_task(self._watch(new_view), name=f"Services in {name}")
        self._watched[name] = _Watched(member, new_view, task, before, phase)

    async def _watch(self, view: MemberView) -> None:
        """Run one member's view. Malformed data from a member must not affect other members."""
        try:
            await view.run()
        except Exception:
            log.exception("the Service watch in cluster %s failed; restarting in %g s", view.name, RESTART_SECONDS)
            self._watched[view.name].phase = ""
            asyncio.get_running_loop().call_later(RESTART_SECONDS, self._wake.set)

    def _activate_view(self, name: str, view: MemberView) -> None:
        watched = self._watched[name]
        before, watched.view = watched.view, view
        for key in {*(before.keys() if before else ()), *view.keys(), *self._waiting.pop(name, ())}:
            self._notify(key)

    async def _stop(self, watched: _Watched) -> None:
        task, watched.task = watched.task, None
        if task is not None:
            task.cancel()
            await asyncio.wait([task])

    def _notify(self, key: Key) -> None:
        for call in self._listeners:
            call(key)


def _relevant_fields(cluster: Object) -> object:
    return cluster["spec"], (cluster.get("status") or {}).get("phase"), cluster["metadata"].get("deletionTimestamp")
