"""
The node autoscaler's service: follow the state, and run `Leader` while this instance holds the Lease.

The Lease only avoids duplicate decisions. The lock of the state is what keeps two changes apart.
"""

import asyncio
import hashlib
import logging
import os
import socket
from collections.abc import Callable

from cluster.client.leader_election import ElectionSettings, LeaderElector, LeadershipLost
from cluster.clock import monotonic
from cluster.machinery.status_errors import ApiError
from provisioner.actions.autoscaler import credentials, on_master, status
from provisioner.actions.autoscaler.location import is_on_master
from provisioner.actions.certs.operator_certificate import is_kubeconfig_due
from provisioner.actions.scaling.apply import RunFactory, describe_failure
from provisioner.actions.scaling.leader import Leader
from provisioner.actions.scaling.worker import apply_in_worker
from provisioner.errors import ProvisionError
from provisioner.pools.scaling import Scaling
from provisioner.sharing.replicas import Header
from provisioner.state import ClusterHome

log = logging.getLogger(__name__)

ELECTION = ElectionSettings(lease_duration=60, renew_deadline=45, retry_period=5)
"""Longer than usual, so that a restarting API server does not interrupt a change."""
_INTERVAL = 5.0  # seconds
_RENEWAL_INTERVAL = 300.0  # seconds between attempts to renew the kubeconfig


class Service:
    def __init__(self, home: ClusterHome, new_run: RunFactory, refresh: Callable[[], None]) -> None:
        """`refresh` brings an operator's state directory up to date, as the start of every command does."""
        self._home, self._new_run, self._refresh = home, new_run, refresh
        self._in_use = asyncio.Lock()
        """Held while the files are replaced or acted on."""
        self._header, self._next_renewal = Header(), monotonic()

    async def run(self) -> None:
        """Return when no pool is autoscaled, or when the process must restart with other cloud credentials."""
        home = self._home
        await self._follow_state()
        while is_on_master(home) and not on_master.has_current_program(home):
            await asyncio.sleep(_INTERVAL)
            await self._follow_state()
        cloud_login = credentials.stored(home)
        while (login := self._login()) and cloud_login == credentials.stored(home):
            campaign = asyncio.create_task(self._campaign())
            try:
                while not campaign.done() and (login, cloud_login) == (self._login(), credentials.stored(home)):
                    await asyncio.sleep(_INTERVAL)
                    await self._follow_state()
            finally:
                campaign.cancel()
                await asyncio.wait([campaign])
            if not campaign.cancelled():
                campaign.result()
        log.info("ending, because no pool is autoscaled, or because the program or its cloud credentials have changed")

    def _login(self) -> bytes:
        """Return the kubeconfig, or nothing if this instance has no work."""
        home, record = self._home, self._home.read_record()
        if record is None or record.destroying or not record.pools.autoscaled:
            return b""
        is_outdated = is_on_master(home) and not on_master.has_current_program(home)
        return b"" if is_outdated else (home.path / "admin.conf").read_bytes()

    async def _follow_state(self) -> None:
        async with self._in_use:
            if not is_on_master(self._home):
                await asyncio.to_thread(self._refresh)
                await self._renew_login()
                return
            copy = on_master.local_copy()
            is_due = copy.header != self._header or monotonic() >= self._next_renewal
            if copy.content and is_due:
                await asyncio.to_thread(on_master.check_out, self._home, copy)
                self._header, self._next_renewal = copy.header, monotonic() + _RENEWAL_INTERVAL

    async def _renew_login(self) -> None:
        """A worker renews the kubeconfig as every command does. It needs no Lease, which an expired one cannot get."""
        if is_kubeconfig_due(self._home) and monotonic() >= self._next_renewal:
            self._next_renewal = monotonic() + _RENEWAL_INTERVAL
            try:
                await apply_in_worker(self._home, Scaling())
            except ProvisionError as error:
                log.warning("cannot renew the kubeconfig: %s", describe_failure(error))

    async def _campaign(self) -> None:
        # Only one instance uses a state directory, so a restarted one need not wait for its own Lease to expire.
        identity = f"{socket.gethostname()}_{hashlib.sha256(os.fsencode(self._home.path)).hexdigest()[:8]}"
        try:
            async with status.api_client(self._home) as client:
                elector = LeaderElector(
                    client, namespace=status.NAMESPACE, name=status.NAME, identity=identity, settings=ELECTION
                )
                await elector.run(Leader(self._home, self._new_run, client, self._in_use).run)
        except* (LeadershipLost, ApiError, ProvisionError, OSError) as errors:
            log.warning("stopped leading: %s", describe_failure(errors))
