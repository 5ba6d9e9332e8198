"""Registers an ACME account for each CertificateIssuer, and reports the result in its status."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.acme.conditions import next_condition
from cluster.acme.order_store import read_secret, short_hash
from cluster.acme.orders import AcmeError, retry_delay
from cluster.acme.tls_secrets import encoded, entry_of
from cluster.api.acme.kinds import READY, issuers_in
from cluster.api.resources import SECRETS
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.machinery.base64_text import from_base64
from cluster.machinery.objects import Key, Object, key_of
from cluster.pki.authority import make_private_key, private_key_pem

if TYPE_CHECKING:
    from cluster.acme.protocol import Account

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Registration:
    spec: Object
    account: "Account | None" = None
    error: str = ""
    errors: int = 0
    retry_at: float = 0.0


class Issuers:
    """The caller runs `informer` and `controller`. `changed` is called when an issuer or its account has changed."""

    def __init__(self, client: ApiClient, group: str, namespace: str, changed: Callable[[], None]) -> None:
        self._client, self._namespace, self._changed = client, namespace, changed
        self._registrations: dict[Key, Registration] = {}
        self.informer = Informer(client, issuers_in(group))
        self.controller = Controller("certificate-issuers", self._reconcile, workers=2)
        enqueue = self.controller.enqueue
        self.informer.add_handler(enqueue, lambda _, new: enqueue(new), enqueue)

    def registration(self, issuer: Object) -> Registration:
        known = self._registrations.get(key_of(issuer))
        return known if known is not None and known.spec == issuer["spec"] else Registration(issuer["spec"])

    def register_again(self, issuer: Object) -> None:
        self._registrations.pop(key_of(issuer), None)
        self.controller.enqueue(issuer)

    async def _reconcile(self, key: Key) -> Requeue | None:
        issuer = self.informer.get(key)
        if issuer is None:
            self._registrations.pop(key, None)
            self._changed()
            return None
        registration = self._registrations[key] = self.registration(issuer)
        if registration.account is None and unix_time() >= registration.retry_at:
            try:
                account_key, binding = await self._account_key(issuer), await self._binding(issuer["spec"])
                registration.account = await asyncio.to_thread(_register, issuer["spec"], account_key, binding)
            except AcmeError as error:
                log.warning("CertificateIssuer %s: %s", key.name, error)
                registration.retry_at = unix_time() + max(retry_delay(registration.errors), error.retry_after)
                registration.error, registration.errors = str(error), registration.errors + 1
            self._changed()
        await self._report(issuer, registration)
        return None if registration.account else Requeue(max(registration.retry_at - unix_time(), 0.1))

    async def _account_key(self, issuer: Object) -> bytes:
        """The key outlives the issuer, so that an issuer that is created again has the same account."""
        identity = f"{issuer['metadata']['name']} {issuer['spec']['server']}"
        key = Key(self._namespace, f"acme-account-{short_hash(identity)}")
        secret = await read_secret(self._client, key)
        if secret is None:
            metadata = {"namespace": key.namespace, "name": key.name, "annotations": {"hanse.io/account": identity}}
            data = {"key": encoded(private_key_pem(make_private_key()))}
            secret = await self._client.create(SECRETS, {"metadata": metadata, "data": data})
        return entry_of(secret, "key")

    async def _binding(self, spec: Object) -> tuple[str, str] | None:
        binding = spec.get("externalAccountBinding")
        if binding is None:
            return None
        key = Key(self._namespace, binding["secretName"])
        hmac_key = entry_of(await read_secret(self._client, key) or {}, "key").strip()
        if not hmac_key or not hmac_key.isascii():
            raise AcmeError(f"Secret {key} must have the HMAC key, in base64url, in its entry `key`")
        return binding["keyID"], hmac_key.decode()

    async def _report(self, issuer: Object, registration: Registration) -> None:
        account = registration.account
        reason, message = ("Registered", "the account is registered") if account else ("Failed", registration.error)
        ready = next_condition(issuer, READY, account is not None, reason, message, unix_time())
        ready["observedGeneration"] = issuer["metadata"]["generation"]
        status = {"conditions": [ready], **({"account": account.url} if account else {})}
        if status != issuer.get("status"):
            await self._client.update(self.informer.resource, {**issuer, "status": status}, subresource="status")


def _register(spec: Object, key: bytes, binding: tuple[str, str] | None) -> "Account":
    from cluster.acme.protocol import Account  # imported late because most clusters have no issuer

    account = Account(spec["server"], from_base64(spec.get("caBundle") or ""), key)
    return account.registered(spec.get("email") or "", binding)
