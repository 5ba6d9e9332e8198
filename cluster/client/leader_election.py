"""
Leader election with a Lease, used by the scheduler and the controller manager.

The holder of the Lease is the leader. If it cannot renew the Lease within the renew deadline, it stops immediately and
the process exits, so that no work continues without leadership. Every Lease update is fenced by its resourceVersion.
Source of durations and fields: client-go, tools/leaderelection.
"""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_micro_time

log = logging.getLogger(__name__)

JITTER = 1.2
_TRIES_PER_PERIOD = 4  # after a failed renewal
NO_SPACE = 507  # HTTP Insufficient Storage, which the API server returns during an etcd NOSPACE alarm


class LeadershipLost(Exception):
    """Another instance may now be the leader."""


@dataclass(frozen=True, slots=True)
class ElectionSettings:
    lease_duration: float = 15.0
    """Seconds a follower waits after the last renewal it saw."""
    renew_deadline: float = 10.0
    """Seconds the leader tries to renew before it gives up."""
    retry_period: float = 2.0
    """Seconds between tries."""
    keeps_when_full: bool = False
    """
    Whether to keep leading while the store is full, when no other instance can acquire the Lease either.

    Two instances may lead for about a second after space is freed, so use this only where that is safe.
    """

    def __post_init__(self) -> None:
        if not self.lease_duration > self.renew_deadline > JITTER * self.retry_period > 0:
            raise ValueError(
                f"leader election: lease duration {self.lease_duration:g} s must exceed the renew deadline "
                f"{self.renew_deadline:g} s, which must exceed {JITTER} × the retry period {self.retry_period:g} s. "
                "Correct --leader-elect-lease-duration, --leader-elect-renew-deadline, --leader-elect-retry-period."
            )


class LeaderElector:
    def __init__(
        self, client: ApiClient, *, namespace: str, name: str, identity: str, settings: ElectionSettings
    ) -> None:
        self._client = client
        self._namespace, self._name, self._identity = namespace, name, identity
        self._settings = settings
        self._seen: Object = {}
        self._seen_at = 0.0
        self.is_leader = False

    @property
    def transitions(self) -> int:
        """The Lease's transition count: constant during one leader's term and higher for the next leader."""
        return int((self._seen.get("spec") or {}).get("leaseTransitions") or 0)

    async def run(self, lead: Callable[[], Awaitable[None]]) -> None:
        """
        Acquire the Lease, then run `lead` for as long as this instance holds it.

        If the Lease is lost, cancels `lead` and raises LeadershipLost. Errors from `lead` propagate. On cancellation
        the Lease is released, so that a follower need not wait for it to expire.
        """
        while not await self._try_acquire_or_renew():  # noqa: ASYNC110  (polls a remote Lease)
            await asyncio.sleep(self._retry_delay())
        log.info("leading: %s/%s is held by %s", self._namespace, self._name, self._identity)
        self.is_leader = True
        leading = asyncio.ensure_future(lead())
        renewing = asyncio.create_task(self._renew(), name="renew leadership")
        try:
            await asyncio.wait({leading, renewing}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self.is_leader = False
            for task in (leading, renewing):
                task.cancel()
            results = await asyncio.gather(leading, renewing, return_exceptions=True)
            if not isinstance(results[1], LeadershipLost):
                await self._release()
        for result in results:
            if isinstance(result, BaseException) and not isinstance(result, asyncio.CancelledError):
                raise result

    def _retry_delay(self) -> float:
        return self._settings.retry_period * (1 + (JITTER - 1) * random.random())  # noqa: S311  (spreads load)

    async def _renew(self) -> None:
        renewed, pause = monotonic(), self._settings.retry_period
        while True:
            await asyncio.sleep(pause)
            started = monotonic()
            remaining = renewed + self._settings.renew_deadline - started
            try:
                async with asyncio.timeout(max(remaining, 0.1)):
                    if await self._try_acquire_or_renew():
                        renewed = started  # followers count from the write, which may be long before the response
                        pause = self._settings.retry_period
                        continue
            except TimeoutError:
                log.warning("the Lease %s/%s could not be renewed in time", self._namespace, self._name)
            if monotonic() - renewed >= self._settings.renew_deadline or self._held_by_another():
                raise LeadershipLost(
                    f"the Lease {self._namespace}/{self._name} was not renewed for {self._settings.renew_deadline:g} s "
                    f"or was taken over (holder: {self._holder() or 'none'})"
                )
            # A restarting API server may return shortly before the deadline.
            pause = self._settings.retry_period / _TRIES_PER_PERIOD

    def _holder(self) -> str:
        return str((self._seen.get("spec") or {}).get("holderIdentity") or "")

    def _held_by_another(self) -> bool:
        return self._holder() not in ("", self._identity)

    async def _try_acquire_or_renew(self) -> bool:
        """Acquire or renew the Lease. Return False if another instance holds it or no server responds."""
        try:
            try:
                lease = await self._client.get(resources.LEASES, self._name, namespace=self._namespace)
            except NotFound:
                self._observe(await self._client.create(resources.LEASES, self._lease_to_create()))
                return True
            self._observe(lease)
            duration = float((lease.get("spec") or {}).get("leaseDurationSeconds") or self._settings.lease_duration)
            if self._held_by_another() and monotonic() - self._seen_at < duration:
                return False
            self._observe(await self._client.update(resources.LEASES, self._lease_to_renew(lease)))
        except (Conflict, AlreadyExists):
            return False
        except ApiError as error:
            log.warning("leader election: %s", error)
            return self._settings.keeps_when_full and error.http_code == NO_SPACE and self._holder() == self._identity
        return True

    def _observe(self, lease: Object) -> None:
        """Record the Lease. Freshness is measured on the local clock, from the last observed change."""
        if lease.get("spec") != self._seen.get("spec"):
            self._seen_at = monotonic()
        self._seen = lease

    def _now(self) -> str:
        return format_micro_time(utc_now())

    def _lease_to_create(self) -> Object:
        return {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"namespace": self._namespace, "name": self._name},
            "spec": self._spec(0, self._now()),
        }

    def _spec(self, transitions: int, acquired: str) -> Object:
        return {
            "holderIdentity": self._identity,
            "leaseDurationSeconds": max(1, round(self._settings.lease_duration)),
            "acquireTime": acquired,
            "renewTime": self._now(),
            "leaseTransitions": transitions,
        }

    def _lease_to_renew(self, lease: Object) -> Object:
        renewed = copy_object(lease)
        spec = renewed.get("spec") or {}
        transitions = int(spec.get("leaseTransitions") or 0)
        if spec.get("holderIdentity") == self._identity:
            renewed["spec"] = {**spec, **self._spec(transitions, spec.get("acquireTime") or self._now())}
        else:
            renewed["spec"] = {**spec, **self._spec(transitions + 1, self._now())}
        return renewed

    async def _release(self) -> None:
        try:
            async with asyncio.timeout(2):
                while self._holder() == self._identity:
                    released = copy_object(self._seen)
                    released["spec"] |= {"holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": self._now()}
                    try:
                        await self._client.update(resources.LEASES, released)
                        return
                    except Conflict:  # a cancelled renewal was applied after all
                        self._observe(await self._client.get(resources.LEASES, self._name, namespace=self._namespace))
        except (ApiError, TimeoutError) as error:
            log.info("cannot release the Lease %s/%s, leaving it to expire: %s", self._namespace, self._name, error)
