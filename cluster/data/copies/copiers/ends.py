"""The source or the target of a copy: claims in one namespace, and the Pods that mount them."""

import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import LEASES, PODS
from cluster.api.storage.local_volumes import host_of_volume, is_local
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.claims import volume_of
from cluster.data.applications.changes.session import open_session
from cluster.data.applications.claim_groups import ClaimGroup
from cluster.data.applications.dead_nodes import dead_nodes, node_of
from cluster.data.applications.selection import list_all
from cluster.data.copies.instant.copies import InstantCopies
from cluster.data.copies.pods.start import GROWTH_SECONDS
from cluster.data.copies.restic.volumes import Volumes
from cluster.data.kinds import CLAIMS, SESSION
from cluster.data.repositories.repository import Repository
from cluster.machinery.objects import name_of
from cluster.machinery.status_errors import NotFound


@dataclass(slots=True)
class End:
    """Every method raises BackupError or ApiError. Backups of the namespace can run meanwhile."""

    client: ApiClient
    namespace: str
    groups: Sequence[ClaimGroup]
    repository: Callable[[], Awaitable[Repository]]
    """Called only if restic is used."""
    image: str = ""
    lease: str = "hanse-copy"
    """It owns the Pods. The caller must exclude other users of this name."""
    growth_seconds: float = GROWTH_SECONDS
    """How long the Pods of a target wait for a new node."""
    _volumes: Volumes | None = None
    _exits: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack)

    @property
    def copies(self) -> InstantCopies:
        return InstantCopies(self.client, self.namespace)

    async def mount(self, *, writable: bool) -> Volumes:
        """Start the Pods, unless they run. This also gives new claims their volumes."""
        if self._volumes is None:
            repository = await self.repository()
            await self.clear()
            session = await self._exits.enter_async_context(open_session(self.client, self.namespace, self.lease))
            if writable:
                await session.delete_pods(wait=True)  # those of a killed operation may still be writing
            self._volumes = await Volumes.mount(
                session, self.groups, repository, self.image, writable=writable, growth_seconds=self.growth_seconds
            )
        return self._volumes

    async def why_lost(self) -> str:
        """Return which node of the claims does not respond, or "". A copy would wait for it without an end."""
        dead = await dead_nodes(self.client)
        if not dead:
            return ""
        names = [name for group in self.groups for name in group.claims]
        for pod in await list_all(self.client, PODS, self.namespace, f"{SESSION}={self.lease}"):
            if node_of(pod) in dead:
                return f"node {node_of(pod)} does not respond"
        for name in names:
            volume = await volume_of(self.client, await self.client.get(CLAIMS, name, namespace=self.namespace))
            if volume and is_local(volume) and (host := host_of_volume(volume)) in dead:
                return f"claim {name} is on node {host}, which does not respond"
        return ""

    async def unmount(self) -> None:
        self._volumes = None
        await self._exits.aclose()

    async def clear(self) -> None:
        """End the Pods, also those of a killed operation, without waiting for its Lease to expire."""
        await self.unmount()
        if pods := await list_all(self.client, PODS, self.namespace, f"{SESSION}={self.lease}"):
            dead = await dead_nodes(self.client)
            for pod in pods:
                options = {"gracePeriodSeconds": 0} if node_of(pod) in dead else {}
                with contextlib.suppress(NotFound):
                    await self.client.delete(PODS, name_of(pod), namespace=self.namespace, options=options)
        with contextlib.suppress(NotFound):
            await self.client.delete(LEASES, self.lease, namespace=self.namespace)
