"""
Run each controller as its own ServiceAccount, for least privilege.

With --use-service-account-credentials, the manager's certificate is used only to watch, create these accounts and
request their tokens. The bootstrap roles `system:controller:*` are bound to the accounts.
Source: kube-controller-manager, the names in pkg/controller names and the bootstrap policy.
"""

import asyncio
import contextlib
import dataclasses
import datetime as dt
import logging
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.client.service_accounts import issue_token
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError

log = logging.getLogger(__name__)

NAMESPACE = "kube-system"
LIFETIME = 3600  # requested seconds; the API server may grant fewer
RENEW_AT = 0.8  # fraction of the granted lifetime
REFUSED_PAUSE = 1.0  # seconds between a rejected token and its renewal
RETRY_DELAY = 5.0  # seconds after a failed renewal
CONCURRENCY = 4
"""Accounts created or renewed concurrently. Thirty new connections can overload a busy API server."""

ACCOUNTS: Mapping[str, str] = {
    "addon-manager-controller": "addon-manager",
    "serviceaccount-controller": "service-account-controller",
    "root-ca-certificate-publisher-controller": "root-ca-cert-publisher",
    "cluster-info-publisher-controller": "root-ca-cert-publisher",
    "node-ipam-controller": "node-controller",
    "node-lifecycle-controller": "node-controller",
    "taint-eviction-controller": "node-controller",
    "horizontal-pod-autoscaler-controller": "horizontal-pod-autoscaler",
    "replicationcontroller-controller": "replication-controller",
    "daemonset-controller": "daemon-set-controller",
    "endpoints-controller": "endpoint-controller",
    "service-cidr-controller": "service-cidrs-controller",
    "service-lb-controller": "service-controller",
    "endpointslice-mirroring-controller": "endpointslicemirroring-controller",
    "persistentvolume-binder-controller": "persistent-volume-binder",
    "persistentvolume-attach-detach-controller": "attachdetach-controller",
    "persistentvolume-expander-controller": "expand-controller",
    "persistentvolumeclaim-protection-controller": "pvc-protection-controller",
    "persistentvolume-protection-controller": "pv-protection-controller",
    "garbage-collector-controller": "generic-garbage-collector",
    "resourceclaim-controller": "resource-claim-controller",
    "bootstrap-signer-controller": "bootstrap-signer",
    "token-cleaner-controller": "token-cleaner",
    "pod-garbage-collector-controller": "pod-garbage-collector",
    "legacy-serviceaccount-token-cleaner-controller": "legacy-service-account-token-cleaner",
    "certificatesigningrequest-signing-controller": "certificate-controller",
    "certificatesigningrequest-cleaner-controller": "certificate-controller",
    "podcertificaterequest-cleaner-controller": "podcertificaterequestcleaner",
    "kube-apiserver-serving-clustertrustbundle-publisher-controller": (
        "kube-apiserver-serving-clustertrustbundle-publisher"
    ),
}
"""Controllers whose ServiceAccount name differs from the controller name."""

AS_MANAGER = frozenset({"serviceaccount-token-controller"})
"""Controllers that use the manager's credentials: no ServiceAccount may issue tokens for all accounts."""


class ControllerCredentials:
    """One client per ServiceAccount. `run` keeps their tokens renewed."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._tokens: dict[str, str] = {}
        self._clients: dict[str, ApiClient] = {}
        self._granted = float(LIFETIME)
        self._refused = asyncio.Event()
        self._permits = asyncio.Semaphore(CONCURRENCY)

    def client_of(self, controller: str) -> ApiClient:
        return self._clients[account_of(controller)]

    async def run(self) -> None:
        """
        Renew all tokens at 80% of their lifetime, or when one is rejected (its signing key may have been rotated).
        """
        wait = self._granted * RENEW_AT
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    await self._refused.wait()
                await asyncio.sleep(REFUSED_PAUSE)  # batch the other controllers' rejections
            self._refused.clear()
            try:
                await self.renew(self._clients)
                wait = self._granted * RENEW_AT
            except* ApiError as failures:
                cause = failures.exceptions[0]
                log.warning("cannot renew the controllers' tokens, trying again in %g s: %s", RETRY_DELAY, cause)
                wait = RETRY_DELAY

    async def renew(self, accounts: Iterable[str]) -> None:
        async with asyncio.TaskGroup() as tasks:
            for account in accounts:
                tasks.create_task(self._fetch(account), name=f"token of {account}")

    async def ensure(self, accounts: Iterable[str]) -> None:
        async with asyncio.TaskGroup() as tasks:
            for account in accounts:
                tasks.create_task(self._ensure(account), name=f"account {account}")

    async def _ensure(self, account: str) -> None:
        wanted: Object = {
            "apiVersion": "v1",
            "kind": "ServiceAccount",
            "metadata": {"name": account, "namespace": NAMESPACE},
        }
        try:
            async with self._permits:
                await self._client.create(resources.SERVICE_ACCOUNTS, wanted)
        except AlreadyExists:
            log.debug("ServiceAccount %s already exists", account)

    async def _fetch(self, account: str) -> None:
        async with self._permits:
            status = await issue_token(self._client, NAMESPACE, account, LIFETIME)
        self._tokens[account] = status["token"]
        expires = dt.datetime.fromisoformat(status["expirationTimestamp"])
        self._granted = min(self._granted, (expires - utc_now()).total_seconds())

    def add(self, account: str) -> ApiClient:
        """Create a client without the manager's certificate, which would take precedence over the token."""
        config = dataclasses.replace(
            self._client.config, cert_file=None, key_file=None, cert_data=b"", key_data=b"", token="", token_file=None
        )
        client = ApiClient(
            config,
            user_agent=f"kube-controller-manager/{account}",
            token_source=lambda: self._tokens[account],
            on_refused=self._refused.set,
        )
        self._clients[account] = client
        return client


def account_of(controller: str) -> str:
    return ACCOUNTS.get(controller, controller)


@asynccontextmanager
async def controller_credentials(client: ApiClient, controllers: Iterable[str]) -> AsyncIterator[ControllerCredentials]:
    """
    Create missing accounts, fetch their tokens, and close the clients on exit.

    Raises ApiError (in an ExceptionGroup) if an account or token cannot be obtained.
    """
    logins = ControllerCredentials(client)
    accounts = sorted({account_of(controller) for controller in controllers})
    async with AsyncExitStack() as stack:
        for account in accounts:
            await stack.enter_async_context(logins.add(account))
        await logins.ensure(accounts)
        await logins.renew(accounts)
        yield logins
