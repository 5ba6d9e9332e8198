"""Advances the order of one certificate as far as it can without waiting. Each step is stored before the next."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from cluster.acme.metrics import ATTEMPTS
from cluster.acme.order_store import StoredProgress, short_hash, write_secret
from cluster.acme.orders import MAX_UNSCHEDULED, AcmeError, Order, Spare, UnknownAccount
from cluster.acme.reports import Outcome
from cluster.acme.requests import Request
from cluster.acme.solver import Solver
from cluster.acme.tls_secrets import issued_in, renewal_time, time_text, with_certificate
from cluster.api.acme.kinds import ISSUING
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

if TYPE_CHECKING:
    from cluster.acme.protocol import Account

log = logging.getLogger(__name__)

FINISHING = "the order is being completed"
STEP_TIMEOUT = 1800.0
"""Seconds that publishing the challenges may take, and again their validation."""
MIN_POLL, MAX_POLL, TURN_POLL = 1.0, 30.0, 3.0  # seconds


@dataclass(frozen=True, slots=True)
class Issuance:
    client: ApiClient
    solver: Solver
    request: Request
    issuer: Object
    account: "Account"
    register_again: Callable[[Object], None]
    take_turn: Callable[[Request], Outcome | None]
    """Returns why a new order must wait."""
    count_order: Callable[[str], None]
    """Called with the namespace of each order that the server has opened."""
    stored: StoredProgress
    secret: Object | None
    """The Secret with the certificate to replace."""

    async def advance(self) -> Outcome:
        stored, request = self.stored, self.request
        # An edit of the hosts or the issuer may have fixed the cause of a failure, so it ends the backoff.
        purpose = short_hash(repr((request.hosts, self.account.url, self.issuer["metadata"]["generation"])))
        if stored.progress.purpose != purpose:
            await stored.save(stored.progress.restarted(purpose))
        if self.secret is None and await self._put_back():
            return _waiting(FINISHING, 0)
        if unix_time() < stored.progress.next_order_at:
            message = f"the certificate was replaced {MAX_UNSCHEDULED} times within an hour"
            return _postponed("TooManyOrders", message, stored.progress.next_order_at)
        if unix_time() >= stored.progress.retry_at:
            try:
                return await self._attempt()
            except AcmeError as error:
                log.warning("certificate %s: %s", request.secret, error)
                ATTEMPTS.inc(request.issuer, "failed")
                await stored.save(stored.progress.failed(error, unix_time()))
                if isinstance(error, UnknownAccount):
                    self.register_again(self.issuer)
        return _postponed("Failed", stored.progress.message, stored.progress.retry_at)

    async def _put_back(self) -> bool:
        """Recreate a Secret that is deleted repeatedly, and return whether that was done."""
        progress, now = self.stored.progress, unix_time()
        if (spare := progress.certificate_to_reuse(now)) is None:
            return False
        secret = with_certificate(self.request, None, spare.chain, spare.key, spare.server, progress.scheduled)
        issued = issued_in({"kind": "Secret", **secret})
        if issued is None or not issued.is_current(self.request.hosts, self.account.server, now):
            return False
        await write_secret(self.client, secret)
        log.warning("certificate %s: its Secret was deleted again, and has the same certificate", self.request.secret)
        return True

    async def _attempt(self) -> Outcome:
        account, solver, request = self.account, self.solver, self.request
        order = self.stored.progress.order
        if order is None:
            if obstacle_to_order := self.take_turn(request):
                return obstacle_to_order
            await solver.check(request, self.issuer)
            order = await self._save(await asyncio.to_thread(account.new_order, request.hosts))
            self.count_order(request.secret.namespace)
        if not order.answered:
            if not order.challenges:
                challenges = await asyncio.to_thread(account.challenges, order, solver.challenge_type)
                order = await self._save(replace(order, challenges=challenges, started=unix_time()))
            if order.challenges:
                age = unix_time() - order.started
                if obstacle := await solver.waiting_for(request, self.issuer, order.challenges, age):
                    return _waiting(obstacle, age)
                await asyncio.to_thread(account.answer, order, solver.challenge_type)
            order = await self._save(replace(order, answered=unix_time()))
        if chain := await asyncio.to_thread(account.collect, order, request.hosts):
            await self._store(order, chain)
            return _waiting(FINISHING, 0)
        return _waiting(FINISHING, unix_time() - order.answered)

    async def _save(self, order: Order) -> Order:
        await self.stored.save(replace(self.stored.progress, order=order, errors=0))
        return order

    async def _store(self, order: Order, chain: str) -> None:
        request, renews = self.request, renewal_time(chain, unix_time())
        secret = with_certificate(request, self.secret, chain, order.key, self.account.server, renews)
        try:
            if issued := issued_in({"kind": "Secret", **secret}):
                await self.solver.record(request, self.issuer, issued)
            await write_secret(self.client, secret)
        except ApiError as error:  # the order is kept, so the next attempt downloads the same certificate
            raise AcmeError(f"cannot write the Secret: {error}") from error
        log.info("certificate %s: issued for %s", request.secret, ", ".join(request.hosts))
        ATTEMPTS.inc(request.issuer, "issued")
        spare = Spare(chain, order.key, self.account.server)
        await self.stored.save(self.stored.progress.succeeded(renews, unix_time(), spare))


def _waiting(message: str, age: float) -> Outcome:
    if age > STEP_TIMEOUT:
        raise AcmeError(f"timed out: {message}", final=True)
    return Outcome(ISSUING, message, unix_time() + min(max(age / 5, MIN_POLL), MAX_POLL))


def _postponed(reason: str, message: str, until: float) -> Outcome:
    return Outcome(reason, f"{message[:900]}; the next attempt is at {time_text(until)}", until)
