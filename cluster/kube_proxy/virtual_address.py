"""
The virtual IP of a cluster's apiservers, held by the master that owns the Lease kube-system/api-virtual-address.

A master talks only to its local apiserver. If that is unhealthy, the master cannot renew the Lease and releases the
address before another can acquire it. With gratuitous ARP, failover takes the Lease duration plus two retries: at most
7.4 s.

When a master or its apiserver shuts down gracefully, there is no gap. The master releases the Lease and keeps serving
until another has announced the address. Both hold it for about a second, and either can serve requests.

The only master of a cluster keeps the address without the Lease. No other host could take it, so releasing it would
turn a slow API into an unreachable one.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace

from cluster.api import resources
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.leader_election import ElectionSettings, LeaderElector, LeadershipLost
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.kube_proxy.announced_address import (
    ANNOUNCEMENTS,
    PROPAGATION_DELAY,
    REFRESH,
    VirtualAddress,
    VirtualAddressError,
    announce,
    is_held,
    put,
    remove,
)
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.process.cancellation import propagate_cancellation
from cluster.process.host_items import HostItem
from cluster.process.netlink import network_changes
from cluster.settings import CONTROL_PLANE_LABEL

log = logging.getLogger(__name__)

LEASE_NAMESPACE, LEASE_NAME = "kube-system", "api-virtual-address"
# Reads and deletes still work while etcd is full, and they need the address.
SETTINGS = ElectionSettings(lease_duration=5.0, renew_deadline=3.5, retry_period=1.0, keeps_when_full=True)  # seconds
UNHEALTHY_PAUSE = 1.0  # seconds
PROBE_TIMEOUT = 2.0  # seconds for the local apiserver to respond to /readyz
FAILED_PROBES = 2
HANDOVER = 5.0
"""
Seconds that a master shutting down waits for another to take over. Its apiserver keeps serving for nearly as long
(--shutdown-delay-duration).
"""

HELD = Gauge("hanse_api_virtual_address_held", "1 while this master holds the API virtual IP.")


def take(wanted: VirtualAddress) -> None:
    """Add the address to the interface. Raises VirtualAddressError."""
    put(wanted)
    HELD.set(1)


def release(wanted: VirtualAddress) -> bool:
    """Remove the address and return whether it was present. Raises VirtualAddressError."""
    HELD.set(0)
    return remove(wanted)


def is_only_master(name: str, addresses: Collection[str], nodes: Iterable[Object], slices: Iterable[Object]) -> bool:
    """
    Return whether no other host can hold the address. `slices` are those of the Service default/kubernetes.

    A master that is down still has its Node, and one that is joining is an endpoint before it has a Node.
    While a cluster is created, no Node has the label yet, and only the endpoints tell.
    """
    masters = {
        node["metadata"]["name"] for node in nodes if CONTROL_PLANE_LABEL in (node["metadata"].get("labels") or ())
    }
    endpoints = [endpoint for endpoint_slice in slices for endpoint in endpoint_slice.get("endpoints") or ()]
    is_known = masters == {name} if masters else bool(endpoints)
    return is_known and all(endpoint["addresses"][0] in addresses for endpoint in endpoints)


@dataclass(slots=True)
class _Claim:
    """This master's claim on the address."""

    address: VirtualAddress
    identity: str
    is_only_master: Callable[[], bool]
    is_kept_without_lease: bool = False
    is_holder: bool = False

    def give_up(self) -> None:
        """Release the address, unless no other master could take it."""
        self.is_kept_without_lease = self.is_only_master()
        if not self.is_kept_without_lease:
            self.drop()

    def drop(self) -> None:
        self.is_holder = False
        if release(self.address):
            log.info("released %s", self.address)

    async def restore(self) -> bool:
        """Add the address again if it is missing. It never yields, so no release can come in between."""
        if is_missing := self.is_holder and not is_held(self.address):
            take(self.address)
        return is_missing


class _StoppingError(Exception):
    """The local apiserver is shutting down gracefully and serves for a few more seconds."""


async def _acquire_and_announce(claim: _Claim, client: ApiClient) -> None:
    """
    Acquire and announce the address. Never returns; the caller releases the address.

    Raises LeadershipLost, with the address already given up, if the local apiserver fails, and _StoppingError if it
    shuts down gracefully.
    """
    wanted, claim.is_kept_without_lease = claim.address, False
    take(wanted)
    claim.is_holder = True
    log.info("acquired %s", wanted)
    async with asyncio.TaskGroup() as tasks:
        announcing = tasks.create_task(_announce_loop(wanted))
        stopping = await _while_ready(client)
        announcing.cancel()
    if stopping:
        raise _StoppingError
    claim.give_up()
    raise LeadershipLost("the local apiserver is not ready")


async def _compete(claim: _Claim, client: ApiClient) -> None:
    """Run one election and hold the address while holding the Lease. Usually ends with LeadershipLost."""
    elector = LeaderElector(
        client, namespace=LEASE_NAMESPACE, name=LEASE_NAME, identity=claim.identity, settings=SETTINGS
    )
    try:
        await elector.run(lambda: _acquire_and_announce(claim, client))
    except _StoppingError:
        await _hand_over(claim, client)
        raise LeadershipLost("the local apiserver is shutting down") from None
    except asyncio.CancelledError:
        await _hand_over(claim, client)
        raise
    finally:
        claim.give_up()


async def _hand_over(claim: _Claim, client: ApiClient) -> None:
    """After releasing the Lease, wait until another master has acquired and announced the address."""
    if claim.is_only_master() or not is_held(claim.address):
        return
    with contextlib.suppress(ApiError, TimeoutError):  # no other master took over
        async with asyncio.timeout(HANDOVER):
            while await _holder(client) in ("", claim.identity):  # noqa: ASYNC110  (polls another process)
                await asyncio.sleep(0.1)
            await asyncio.sleep(PROPAGATION_DELAY)


async def _holder(client: ApiClient) -> str:
    lease = await client.get(resources.LEASES, LEASE_NAME, namespace=LEASE_NAMESPACE)
    return str(lease["spec"].get("holderIdentity") or "")


async def _announce_loop(wanted: VirtualAddress) -> None:
    waited = 0.0
    for when in ANNOUNCEMENTS:
        await asyncio.sleep(when - waited)
        waited = when
        _try_to_announce(wanted)
    while True:
        await asyncio.sleep(REFRESH)
        _try_to_announce(wanted)


def _try_to_announce(wanted: VirtualAddress) -> None:
    try:
        announce(wanted)
    except OSError as error:
        log.warning("cannot announce %s, will retry: %s", wanted, error)


async def _while_ready(client: ApiClient) -> bool:
    """Probe the local apiserver. Return True when it shuts down gracefully, False after FAILED_PROBES failures."""
    failed = 0
    while failed < FAILED_PROBES:
        await asyncio.sleep(SETTINGS.retry_period / 2)
        message = await _readiness_error(client)
        if _is_stopping(message):
            return True
        failed = failed + 1 if message else 0
    return False


def _is_stopping(message: str) -> bool:
    """Return whether a /readyz response reports shutdown as the only failed check."""
    return "[-]shutdown failed" in message and message.count("[-]") == 1


async def _readiness_error(client: ApiClient) -> str:
    """Return why the apiserver is not ready, or an empty string if it is."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT):
            await client.request("GET", "/readyz")
    except (ApiError, TimeoutError) as error:
        log.info("the local apiserver is not ready: %r", error)
        return str(error) or type(error).__name__
    return ""


async def hold_virtual_address(
    wanted: VirtualAddress, kubeconfig: str, server: str, identity: str, is_alone: Callable[[], bool] = lambda: False
) -> None:
    """
    Compete for the address until cancelled.

    Args:
        server: URL of the apiserver on this host.
        identity: name of this node, as the Lease's holder.
        is_alone: Returns whether this host is known to be the only master.
    """
    if release(wanted):
        log.warning("%s was left from an earlier run; removed", wanted)
    claim = _Claim(wanted, identity, is_alone)
    # The apiserver certificate is valid for both the node name and 127.0.0.1, as with kubeadm.
    config = replace(load_kubeconfig(kubeconfig), servers=(server,))
    async with ApiClient(config, user_agent="kube-proxy/api-virtual-address", connections=2) as client:
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(_release_when_another_master_joins(claim))
                tasks.create_task(_keep_address(claim))
                await _election_loop(claim, client)
        finally:
            if claim.is_kept_without_lease:
                _try_to_drop(claim)


async def _keep_address(claim: _Claim) -> None:
    with network_changes() as changed:
        await HostItem(f"the API's virtual IP {claim.address}", claim.restore, VirtualAddressError).keep(changed)


async def _election_loop(claim: _Claim, client: ApiClient) -> None:
    while True:
        try:
            while await _readiness_error(client):  # noqa: ASYNC110  (another process's state)
                await asyncio.sleep(UNHEALTHY_PAUSE * (1 + random.random()))  # noqa: S311  (spreads load)
            await propagate_cancellation(_compete(claim, client))  # releasing may fail
        except LeadershipLost as lost:
            outcome = "the only master keeps" if claim.is_kept_without_lease else "another master may have"
            log.info("%s %s: %s", outcome, claim.address, lost)
        except VirtualAddressError as error:
            # Another master may succeed, and this node must keep serving Services.
            log.error("%s", error)
        # After losing the Lease, let the other masters try first.
        await asyncio.sleep(SETTINGS.retry_period)


async def _release_when_another_master_joins(claim: _Claim) -> None:
    while True:
        await asyncio.sleep(SETTINGS.retry_period)
        if claim.is_kept_without_lease and not claim.is_only_master():
            _try_to_drop(claim)


def _try_to_drop(claim: _Claim) -> None:
    try:
        claim.drop()
        claim.is_kept_without_lease = False
    except VirtualAddressError as error:
        log.error("%s", error)
