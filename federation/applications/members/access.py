"""The way in which failovers, moves, standbys and checks reach a member, in push or in pull mode."""

import asyncio
from functools import partial

from cluster.api.resources import CONFIG_MAPS, NODES, PODS, SECRETS, named
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.client.caching.reads import CachedReads
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, DEFINITIONS, DRILLS, SCHEDULES
from cluster.data.standbys.scheduling import SiteReader
from cluster.machinery.objects import Key, name_of
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.member_clients import MemberClients, MemberError, secret_name
from federation.membership.ownership.mark import hold_of
from federation.membership.versions import why_outdated

FAILURES = (ApiError, BackupError, MemberError, TimeoutError)
"""What work in a member raises when the member cannot be reached, or refuses."""
READ_TIMEOUT = 30.0  # seconds
PRIORITY_CLASSES = named("priorityclasses.scheduling.k8s.io")
ADMISSION_KINDS = (
    *map(named, ("namespaces", "resourcequotas", "limitranges", "serviceaccounts", "services")),
    *map(
        named,
        ("deployments.apps", "statefulsets.apps", "runtimeclasses.node.k8s.io", "ingressclasses.networking.k8s.io"),
    ),
    *(
        named(f"{phase}{kind}.admissionregistration.k8s.io")
        for phase in ("mutating", "validating")
        for kind in ("webhookconfigurations", "admissionpolicies", "admissionpolicybindings")
    ),
    PRIORITY_CLASSES,
    STORAGE_CLASSES,
)
"""A change to one of their objects can change what a standby accepts."""
_USER_AGENT = "hanse-federation-operations"
_OFTEN_READ = (
    CLAIMS,
    named("persistentvolumes"),
    PODS,
    NODES,
    SECRETS,
    CONFIG_MAPS,
    SCHEDULES,
    DRILLS,
    DEFINITIONS,
    *ADMISSION_KINDS,
)


def describe_failure(error: Exception) -> str:
    return str(error) or "a request timed out"


class Members:
    """The caller runs the informers, and calls `close_unused` regularly and `close` at the end."""

    def __init__(self, federation: ClientConfig, clusters: Informer, secrets: Informer) -> None:
        self._clusters, self._secrets = clusters, secrets
        self._direct = MemberClients(_USER_AGENT, federation)
        self._cached = MemberClients(_USER_AGENT, federation, partial(CachedReads, kinds=_OFTEN_READ))
        self._site_readers: dict[tuple[str, bool], SiteReader] = {}

    def client(self, name: str, *, cached: bool = False) -> ApiClient:
        """`cached` is for routine work, whose reads may lag as an informer does. Raises MemberError."""
        if (cluster := self._clusters.get(Key("", name))) is None:
            raise MemberError(f"cluster {name} is not a member")
        secret = self._secrets.get(Key(SYSTEM_NAMESPACE, secret_name(cluster)))
        return (self._cached if cached else self._direct).member(cluster, secret).client

    def version(self, name: str, namespace: str) -> object:
        """Return a value that stays equal for as long as cached reads in the namespace do. Raises MemberError."""
        client = self.client(name, cached=True)
        return client.version(namespace) if isinstance(client, CachedReads) else object()

    def site_reader(self, name: str, *, cached: bool = False) -> SiteReader:
        """All applications share it, because it reads all Pods."""
        if (name, cached) not in self._site_readers:
            self._site_readers[name, cached] = SiteReader(30 if cached else 1)
        return self._site_readers[name, cached]

    async def close_unused(self) -> None:
        for name, cached in [entry for entry in self._site_readers if self._clusters.get(Key("", entry[0])) is None]:
            del self._site_readers[name, cached]
        for clients in (self._direct, self._cached):
            await clients.close_unused(list(map(name_of, self._clusters.list())))

    async def close(self) -> None:
        await asyncio.gather(self._direct.close(), self._cached.close())

    def why_read_only(self, name: str) -> str:
        """Return why no work on applications' data may write to the member. One that is too old could misread it."""
        cluster = self._clusters.get(Key("", name))
        return self.why_held(name) or (why_outdated(cluster) if cluster else "")

    def why_held(self, name: str) -> str:
        """Return why nothing at all may be written to the member."""
        if (cluster := self._clusters.get(Key("", name))) is None:
            return f"cluster {name} is not a member"
        return f"nothing is written to {name}: {hold['message']}" if (hold := hold_of(cluster)) else ""
