"""
Obtains, renews and recovers the agent's client certificate for the federation.

- No certificate: use the token in --token-file, which is reread so that a new token needs no restart.
- At 70 % of its lifetime: renew with the certificate itself.
- Expired: prove possession of its key, and fall back to the token.
- Another CA signs: renew with the certificate itself.
- Rejected: use the token. The Cluster left and rejoined, or the agent has missed a rotation of the CAs.
"""

import asyncio
import dataclasses
import datetime as dt
import functools
import logging
import os
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from cluster import text_file
from cluster.api.resources import LEASES
from cluster.client.certificate_requests import DeniedError
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.data.leases.federation_trust import ANNOTATION, Trust
from cluster.machinery.status_errors import ApiError
from cluster.pki.authority import PkiError
from cluster.pki.issue import KeyPair
from cluster.pki.pinning import pins_of
from cluster.pki.return_proof import make_proof
from cluster.waiting import Backoff
from federation.agent import credentials as store
from federation.agent.credentials import Credentials, credentials_of
from federation.agent.discovery import ClusterInfo, DiscoveryError, discover, fetch_cluster_info, pinned_authority_of
from federation.agent.registration import request_certificate
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agents import lease_name
from federation.membership.bootstrap_tokens import read_token
from federation.membership.return_proof import AGENT_PROOF
from federation.membership.trust import is_new_bundle

log = logging.getLogger(__name__)

USER_AGENT = "hanse-federation-agent"
FIRST_PAUSE, LAST_PAUSE = 1.0, 15.0
"""Initial and maximum seconds between authentication attempts."""
RENEW_PAUSE, REFUSED_PAUSE = 10.0, 10.0
SERVER_REFRESH_SECONDS = 60.0
"""Seconds between refreshes of the federation's servers and CAs."""
RETRYABLE_ERRORS = (DeniedError, DiscoveryError, ApiError, PkiError, OSError, ValueError, TimeoutError)


@dataclass(frozen=True, slots=True)
class AgentOptions:
    """The agent's startup options."""

    cluster: str
    server: str
    """HTTPS URL of one federation API server. The others are discovered."""
    token_file: Path | None = None
    pins: tuple[str, ...] = ()
    member_server: str = ""
    """External URL of this cluster's API server."""
    member_authority: bytes = b""
    """CA of that API server in PEM format."""
    tunnel: bool = True
    """Whether the federation may access this cluster's API, for views, logs, exec, DNS and Service imports."""
    member_kubeconfig: Path | None = None
    """The file with the credentials for this cluster, if the agent does not run in a Pod."""
    pod: str = ""
    """The name of its Pod, if it does."""


@dataclass(slots=True)
class Login:
    """Manages the agent's credentials and updates the clients with them. Call `get` once, then `run` in a task."""

    invited: AgentOptions
    member: ApiClient
    clients: Sequence[ApiClient]
    """Clients of the federation API."""
    now: Callable[[], dt.datetime] = utc_now
    private_servers: dict[str, str] = field(default_factory=dict)
    """The URL in its own network of each server behind NAT. `follow` keeps it current."""
    _identity: str = ""
    _refused: asyncio.Event = field(default_factory=asyncio.Event)
    _refused_at: float = 0.0
    _credentials: Credentials | None = None
    _stored: Credentials | None = None

    def refused(self) -> None:
        """Record that the federation rejected the credentials."""
        self._refused_at = monotonic()
        self._refused.set()

    async def get(self, identity: str) -> None:
        """Block until valid credentials are available. `identity` is the UID of the member's kube-system."""
        self._identity = identity
        try:
            self._stored = await store.load(self.member, self.invited.cluster)
        except ApiError as error:
            log.warning("cannot load stored credentials: %s", error)
        kept = self._pinned(self._stored) if self._stored is not None else None
        if kept is not None and kept.ends > self.now():
            await self._use(kept)
            return
        await self._reauthenticate(kept)

    async def run(self) -> None:
        """Renew the certificate when it is due and reauthenticate when it is rejected, until cancelled."""
        while True:
            wait = (self._held.renew_at - self.now()).total_seconds()
            try:
                async with asyncio.timeout(max(0.0, wait)):
                    await self._refused.wait()
                await self._reauthenticate(self._held, is_needed=self._is_still_refused)
                # If a new certificate is rejected too, requesting one every two seconds would not help.
                await asyncio.sleep(REFUSED_PAUSE)
                self._refused.clear()
            except TimeoutError:
                await self._renew(self._held)

    async def follow(self) -> None:
        """Keep the federation's servers and CAs current until cancelled. Call after `get`."""
        while True:
            try:
                await self._follow(await fetch_cluster_info(self.clients[0]))
            except RETRYABLE_ERRORS as error:
                log.info("cannot refresh the federation's servers and CAs: %s", _error_message(error))
            await asyncio.sleep(SERVER_REFRESH_SECONDS)

    async def _follow(self, info: ClusterInfo) -> None:
        """A rotation of the CAs waits for the record on the heartbeat, so that names only what is stored."""
        self.private_servers = dict(info.private_servers)
        if info.servers != self._held.servers:
            log.info("the federation's servers are %s", ", ".join(info.servers))
            await self._use_and_store(dataclasses.replace(self._held, servers=info.servers))
        if await is_new_bundle(self.clients[0], info.authority):
            log.info("the federation's CAs are %s", ", ".join(pins_of(info.authority)))
            await self._use_and_store(dataclasses.replace(self._held, authority=info.authority))
        if info.signer not in ("", self._held.issuer) and info.signer in pins_of(self._held.authority):
            await self._replace_certificate()
        if (held := self._held) != self._stored:
            await store.save(self.member, self.invited.cluster, held)
            self._stored = held
        # The key that has signed an agent's credentials is that of a CA.
        record = {ANNOTATION: Trust(pins_of(held.authority), held.issuer).text()}
        name = lease_name(self.invited.cluster)
        await self.clients[0].patch(LEASES, name, {"metadata": {"annotations": record}}, namespace=SYSTEM_NAMESPACE)

    @property
    def _held(self) -> Credentials:
        assert self._credentials is not None  # noqa: S101 - set by `get`
        return self._credentials

    async def _replace_certificate(self) -> None:
        pair = await self._request_certificate(self.clients[0])
        await self._accept_certificate(ClusterInfo(self._held.authority, self._held.servers), pair)
        log.info("renewed the certificate")

    async def _renew(self, credentials: Credentials) -> None:
        if credentials.ends <= self.now():
            await self._reauthenticate(credentials)
            return
        try:
            await self._replace_certificate()
        except RETRYABLE_ERRORS as error:
            log.warning(
                "cannot renew the certificate, which expires at %s: %s", credentials.ends, _error_message(error)
            )
            await asyncio.sleep(RENEW_PAUSE * (1 + random.random()))  # noqa: S311 - jitter

    def _is_still_refused(self) -> bool:
        """Return False once the rejections have ended, as those of new hosts do when they get the store."""
        return monotonic() - self._refused_at < LAST_PAUSE

    async def _reauthenticate(self, lost: Credentials | None, is_needed: Callable[[], bool] = lambda: True) -> None:
        """Obtain new credentials, retrying for as long as they are needed."""
        backoff = Backoff(FIRST_PAUSE, LAST_PAUSE)
        while is_needed():
            ways: list[Callable[[], Awaitable[None]]] = [self._bootstrap_with_token]
            if lost is not None and lost.ends <= self.now():
                ways.insert(0, functools.partial(self._renew_expired_certificate, lost))
            for way in ways:
                try:
                    await way()
                except RETRYABLE_ERRORS as error:
                    log.warning("cannot authenticate to %s yet: %s", self.invited.server, _error_message(error))
                else:
                    log.info("cluster %s authenticated to %s", self.invited.cluster, self.invited.server)
                    return
            await asyncio.sleep(backoff.fail() * (1 + 0.2 * random.random()))  # noqa: S311 - jitter

    async def _renew_expired_certificate(self, lost: Credentials) -> None:
        """Request a certificate by proving possession of an expired certificate's key."""
        proof = make_proof(AGENT_PROOF, lost.certificate, lost.key, self.now())
        config = ClientConfig(servers=lost.all_servers(self.invited.server), ca_data=lost.authority, token=proof)
        config = config.behind_proxy(os.environ)
        async with ApiClient(config, user_agent=USER_AGENT, connections=2) as client:
            await self._accept_certificate(
                ClusterInfo(lost.authority, lost.servers), await self._request_certificate(client)
            )

    async def _bootstrap_with_token(self) -> None:
        if self.invited.token_file is None:
            raise ValueError("there is no certificate and no --token-file; run `federate join --pull` again")
        token = read_token(await asyncio.to_thread(text_file.read, self.invited.token_file))
        if not self.invited.pins:
            raise ValueError("--discovery-token-ca-cert-hash is required to verify the federation")
        info = await discover(self.invited.server, self.invited.pins, USER_AGENT)
        config = ClientConfig(servers=(self.invited.server,), ca_data=info.authority, token=token.text)
        config = config.behind_proxy(os.environ)
        async with ApiClient(config, user_agent=USER_AGENT, connections=2) as client:
            await self._accept_certificate(info, await self._request_certificate(client))

    async def _request_certificate(self, client: ApiClient) -> KeyPair:
        invited = self.invited
        return await request_certificate(
            client, invited.cluster, self._identity, invited.member_server, invited.member_authority
        )

    async def _accept_certificate(self, info: ClusterInfo, pair: KeyPair) -> None:
        certificate, key = pair.certificate_pem, pair.key_pem
        await self._use_and_store(credentials_of(info.authority, certificate, key, info.servers, self.invited.pins))

    async def _use_and_store(self, held: Credentials) -> None:
        await self._use(held)
        try:
            await store.save(self.member, self.invited.cluster, held)
            self._stored = held
        except ApiError as error:
            log.warning("cannot store the certificate in the cluster, so a restart will need a token: %s", error)

    async def _use(self, held: Credentials) -> None:
        self._credentials = held
        for client in self.clients:
            await client.use(held.config(self.invited.server))

    def _pinned(self, kept: Credentials) -> Credentials | None:
        """Return the stored credentials. If the member has joined again with other pins, only those CAs count."""
        pins = self.invited.pins
        if not pins or kept.pins == pins:
            return kept
        try:
            return dataclasses.replace(kept, authority=pinned_authority_of(kept.authority, pins), pins=pins)
        except DiscoveryError:
            return None


def _error_message(error: Exception) -> str:
    return str(error) or type(error).__name__
