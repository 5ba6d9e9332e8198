"""
Moves a federation from this machine to dedicated hosts. The caller holds the lock.

The hosts are installed with the federation's CA and an empty store while the local services keep running. The move
takes effect when the configuration names the hosts. That is written after the local API server and controllers have
stopped, and from then on no command starts them. See federation/decisions/0052-moving-to-hosts.md.
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from cluster.api import versions
from cluster.api.resources import SECRETS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.data.applications.selection import list_all
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.process.atomic_file import remove_durably, write_atomically
from cluster.snapshots.store_file import LOG
from federation.dns.providers.choose import EMBEDDED
from federation.errors import UnreachableError
from federation.host import control_plane
from federation.host.dns_provider import ProviderFiles
from federation.host.home import FederationConfig, Home
from federation.host.hosts import HostOptions
from federation.host.lifecycle import boot
from federation.host.lifecycle.archive import STORE
from federation.host.lifecycle.moving.checks import rejected, require_movable
from federation.host.lifecycle.moving.members import prepare_members, resume_failovers
from federation.host.services import DNS_SERVICE, name_server, processes
from federation.provisioning import ProgressCallback, provision

_MOVING = "moving"
"""An empty file in the state directory, until the move is complete. Without it, the hosts never get a local store."""


def hand_over(
    home: Home, wanted: FederationConfig, options: HostOptions, report: ProgressCallback, files: ProviderFiles
) -> None:
    """Install the hosts, stop the local control plane, and record the hosts. Raises FederateError."""
    if not options.given:
        raise rejected(home, "no hosts are named", "Add --hosts, --inventory or --nodes.")
    if wanted.kubernetes_version != versions.NEWEST:
        why = f"it serves Kubernetes {wanted.kubernetes_version}, and new hosts serve {versions.NEWEST}"
        raise rejected(home, why, f"Run `federate upgrade {home.name} --kubernetes {versions.NEWEST}` first.")
    # This checks the DNS options while nothing has moved. An interrupted move may also have stopped the services.
    asyncio.run(control_plane.init(home, wanted, files))
    with _explained(home):
        asyncio.run(require_movable(home))
        # An empty federation must neither write to an external DNS provider, nor keep running to reject the agents.
        empty = [f"--dns-zone={wanted.dns_zone}", f"--dns-provider={EMBEDDED}", f"--ca-directory={home.path / 'pki'}"]
        installed = provision(["init", home.name, *empty, *options.arguments()], report)
        provision(["stop", home.name, *options.password_arguments()], report)
        asyncio.run(prepare_members(home, load_kubeconfig(Path(installed["kubeconfig"])), report))
    control_plane.stop(home, keep=DNS_SERVICE)
    write_atomically(home.path / _MOVING, b"")
    home.write(dataclasses.replace(wanted, provider=installed["provider"], server=installed["server"]))


def is_unfinished(home: Home) -> bool:
    """Return whether a move has taken effect and is not complete."""
    return (home.path / _MOVING).exists() and home.require().on_hosts


def deliver_store(home: Home, options: HostOptions, report: ProgressCallback) -> None:
    """Give the hosts the local store unless they have it, and rename that. Raises FederateError."""
    store = Path(home.require().data_dir) / STORE
    if store.exists():
        provision(["import-store", home.name, str(store), *options.password_arguments()], report)
    for suffix in (LOG, ""):
        with contextlib.suppress(FileNotFoundError):
            Path(f"{store}{suffix}").replace(f"{store}.moved{suffix}")


def complete(home: Home, report: ProgressCallback) -> list[str]:
    """Finish the move once the hosts serve the store, and return what only the user can do. Raises FederateError."""
    config = home.require()
    boot.disable(home)
    is_serving = config.dns_provider == EMBEDDED and any(
        service.name == DNS_SERVICE for service in processes(home).recorded()
    )
    if is_serving:
        control_plane.run_alone(home, name_server(home, config, home.kubeconfig, *_flags_for_hosts(home, config)))
    else:
        control_plane.stop(home)
    with _explained(home):
        asyncio.run(_encrypt_secrets(home))
        asyncio.run(resume_failovers(home, report))
    remove_durably(home.path / _MOVING)
    return list(_remaining_steps(config, is_serving=is_serving))


def _flags_for_hosts(home: Home, config: FederationConfig) -> Iterator[str]:
    """Yield the flags that give a name server the same zone as those on the hosts, so that resolvers turn to them."""
    zone, endpoint = config.dns_zone, urlsplit(config.server)
    ports = {url.hostname: url.port for url in map(urlsplit, load_kubeconfig(home.kubeconfig).servers)}
    for number, address in enumerate(config.name_servers, 1):
        yield f"--name-server=ns{number}.{zone}={address}"
        if (endpoint.hostname or "").endswith(f".{zone}") and ports.get(address) == endpoint.port:
            yield f"--address-record={endpoint.hostname}={address}"


async def _encrypt_secrets(home: Home) -> None:
    """Write each Secret again, because the local store had it in plain text."""
    async with control_plane.client(home) as api:
        for secret in await list_all(api, SECRETS):
            with contextlib.suppress(Conflict, NotFound):
                await api.update(SECRETS, secret)


def _remaining_steps(config: FederationConfig, *, is_serving: bool) -> Iterator[str]:
    if config.dns_provider == EMBEDDED:
        meanwhile = " This machine also serves it, but only until its next restart." if is_serving else ""
        yield (
            f"the zone {config.dns_zone} is now served by {', '.join(config.name_servers)}. Point its delegation and "
            f"any secondaries at these addresses.{meanwhile}"
        )
    yield "copies of the kubeconfig and tokens from before the move no longer work. Create new ones."


@contextlib.contextmanager
def _explained(home: Home) -> Iterator[None]:
    try:
        yield
    except (ApiError, TimeoutError) as error:
        what, why = f"the move of federation {home.name} has not finished", str(error) or "a request timed out"
        raise UnreachableError(what, why=why, next_step="Run the same command again.") from error
