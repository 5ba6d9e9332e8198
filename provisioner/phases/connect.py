"""Connect to hosts concurrently, wait for machines that are still booting, and lock hosts."""

import asyncio
import contextlib
import shlex
from collections.abc import AsyncIterator, Sequence

from cluster.waiting import Wait
from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.execution.fan_out import failures_in, for_each, raise_together
from provisioner.facts.ownership import ForeignHostError, require_own_host
from provisioner.first_boot_keys import replace_keys_before_installing
from provisioner.machines.registry import descriptor_of
from provisioner.operations import clock
from provisioner.phases.host_pins import pinned_as
from provisioner.run import Run
from provisioner.transports.login import AuthenticationFailedError, ChangedHostKeyError, HostKeyError
from provisioner.transports.reconnecting import ReconnectingTransport
from provisioner.transports.ssh import SshTransport, connect

CLOUD_USER_TIMEOUT = 60.0  # seconds from a cloud instance's first response until its user exists
PROBE_TIMEOUT = 8.0  # seconds for a host that may be down
_RETRY_INTERVAL = 0.1  # seconds
_FAILED_LOGIN_DELAY = 2.0  # seconds; many failed logins can get the client blocked

LOCK_PATH = "/run/hanse-provision.lock"
"""The lock file on every host. It is held through the connection, so it is released when `provision` exits."""


async def connect_hosts(run: Run, hosts: Sequence[HostSpec], *, booting: bool, foreign_too: bool = False) -> None:
    """
    Fill `run.transports`. Raises one error for all hosts that are unreachable or belong to another cluster.

    A foreign host gets no transport, so no command can change it. Only preflight, which changes nothing and reports
    such hosts itself, sets `foreign_too`.
    """

    async def one(host: HostSpec) -> None:
        try:
            first = await (_connect_when_booted(run, host) if booting else connect(host, run.access))
        except ChangedHostKeyError as error:
            is_new = not (run.spec.provider.makes_machines or run.home.has_host(host.name))
            if is_new and not host.ssh.bastion:  # `nodes accept-key` would not know it
                forget = shlex.join(["ssh-keygen", "-R", pinned_as(host), "-f", str(run.home.known_hosts)])
                error.next_step = (
                    "Another machine may be using its address. If the host was reinstalled or replaced, run "
                    f"`{forget}`, then run again with --accept-new-host-keys; otherwise do not continue."
                )
            raise
        transport = ReconnectingTransport(
            first, lambda: connect(host, run.access), lambda text: run.progress.line(text, host.name)
        )
        try:
            if not foreign_too:
                await require_own_host(transport, run.home, run.skipped_checks)
        except BaseException:
            await transport.close()
            raise
        run.transports[host.name] = transport

    await for_each([host for host in hosts if host.name not in run.transports], one)


async def try_connect_hosts(run: Run, hosts: Sequence[HostSpec]) -> list[ProvisionError]:
    """Like `connect_hosts`, but return the error of each host that was not connected."""
    try:
        await connect_hosts(run, hosts, booting=False)
    except ProvisionError as error:
        return failures_in(error)
    return []


async def connection_failure(run: Run, host: HostSpec) -> Exception | None:
    """Connect to a host that may be down, and return the error if that fails. Raises ForeignHostError."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT):
            await connect_hosts(run, [host], booting=False)
    except ForeignHostError:
        raise
    except (ProvisionError, TimeoutError) as error:
        return error
    return None


async def _connect_when_booted(run: Run, host: HostSpec) -> SshTransport:
    wait = Wait(descriptor_of(run.spec.provider).boot_timeout, _RETRY_INTERVAL)
    wait_for_user: Wait | None = None
    while True:
        try:
            return await connect(host, run.access)
        except HostKeyError:
            raise
        except AuthenticationFailedError:
            # In cloud images, sshd may start before cloud-init has created the user and keys.
            wait_for_user = wait_for_user or Wait(CLOUD_USER_TIMEOUT, _FAILED_LOGIN_DELAY)
            if not run.spec.provider.is_cloud or wait.is_over or not await wait_for_user.pause():
                raise
        except HostUnreachableError:
            if not await wait.pause():
                raise


async def skewed_hosts(run: Run, hosts: Sequence[HostSpec]) -> list[ProvisionError]:
    """Return an error for each of these connected hosts whose clock differs too much from this machine's."""
    if clock.CHECK_ID in run.skipped_checks:
        return []
    skews = await for_each(hosts, lambda host: clock.read_clock_skew(run.transport(host)))
    return [clock.skew_error(name, seconds) for name, seconds in skews.items() if clock.is_skewed(seconds)]


async def require_matching_clocks(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Raise the errors of `skewed_hosts`. Locking a host does this, so only a change before the lock needs it."""
    if failures := await skewed_hosts(run, hosts):
        raise_together(failures, len(hosts))


class HostLocks:
    """Locks that keep other operators from changing hosts during the block. Losing a connection releases its lock."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._held: dict[str, contextlib.AsyncExitStack] = {}

    async def __aenter__(self) -> "HostLocks":
        return self

    async def __aexit__(self, *_: object) -> None:
        for name in list(self._held):
            await self._held.pop(name).aclose()

    async def take(self, hosts: Sequence[HostSpec], *, any_clock: bool = False) -> None:
        """
        Lock these hosts and check the preconditions of every change: their ownership and their clocks.

        Every command locks a host before it sends secrets, so this is where keys from user data are replaced.
        `any_clock` is for stopping and uninstalling, which do not depend on the time. Raises LockedError or
        HostUnfitError; locks that were already acquired are kept until the block exits.
        """
        for host in hosts:
            held = contextlib.AsyncExitStack()
            await held.enter_async_context(self._run.transport(host).hold_lock(LOCK_PATH))
            self._held[host.name] = held
        # Another operator may have installed a cluster on these hosts since they were connected.
        run = self._run
        await asyncio.gather(*(require_own_host(run.transport(host), run.home, run.skipped_checks) for host in hosts))
        if not any_clock:
            await require_matching_clocks(run, hosts)
        await replace_keys_before_installing(run, hosts)

    async def let_go(self, host: HostSpec) -> None:
        await self._held.pop(host.name).aclose()


@contextlib.asynccontextmanager
async def locked_hosts(run: Run, hosts: Sequence[HostSpec] = (), *, any_clock: bool = False) -> AsyncIterator[None]:
    """Lock these hosts, by default all, during the block. See `HostLocks.take`."""
    async with HostLocks(run) as locks:
        await locks.take(hosts or run.spec.hosts, any_clock=any_clock)
        yield


async def disconnect(run: Run, hosts: Sequence[HostSpec] = ()) -> None:
    """Close the connections to these hosts, by default all."""
    names = [host.name for host in hosts] or list(run.transports)
    await asyncio.gather(*(run.transports.pop(name).close() for name in names if name in run.transports))


async def connect_reachable_hosts(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Connect to the reachable hosts, and report the others without failing."""

    async def one(host: HostSpec) -> None:
        try:
            async with asyncio.timeout(PROBE_TIMEOUT):
                await connect_hosts(run, [host], booting=False)
        except (HostUnreachableError, TimeoutError) as error:
            run.progress.line(f"is unreachable: {error}", host.name)

    await for_each(hosts, one)
