"""
Startup code shared by the scheduler and the controller manager: flags, credentials, leader election, the health port
and signal handling.

Each `__main__` calls `add_component_flags(parser, ...)`, then `run_component(options, name, lead)`. Flag names match
upstream.
"""

import argparse
import asyncio
import contextlib
import importlib
import logging
import socket
import sys
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from cluster.client.delegated_auth import DelegatedAuth
from cluster.client.health_server import Check, HealthServer, Page, server_context, serving
from cluster.client.kubeconfig import KubeconfigError
from cluster.client.leader_election import ElectionSettings, LeaderElector, LeadershipLost
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.process import flag_values
from cluster.process.flag_values import boolean
from cluster.process.service import run_service, run_until_signal, start_logging
from cluster.process.systemd import notify_ready

log = logging.getLogger(__name__)

Checks = Callable[[], Mapping[str, Check]]

LEADING = Gauge("leader_election_master_status", "1 while this instance leads.", ("name",))


def add_bool(parser: argparse._ActionsContainer, name: str, default: bool, text: str) -> None:
    """Add a Go-style boolean flag that accepts `--x`, `--x=true` and `--x=false`."""
    parser.add_argument(name, type=boolean, nargs="?", const=True, default=default, help=text)


def add_secure_port_flags(parser: argparse.ArgumentParser, port: int) -> None:
    """Add the flags that `serving_secure_port` reads, except for --bind-address."""
    parser.add_argument(
        "--secure-port", type=flag_values.port, default=port, help="health and metrics port; 0 disables it"
    )
    parser.add_argument("--tls-cert-file", type=Path, help="serving certificate; if unset, serve HTTP on loopback")
    parser.add_argument("--tls-private-key-file", type=Path)
    parser.add_argument("--client-ca-file", type=Path, help="CA of client certificates on the HTTPS port")


def add_component_flags(parser: argparse.ArgumentParser, *, lease: str, port: int) -> None:
    parser.add_argument("--kubeconfig", required=True, help="kubeconfig with the API servers and credentials")
    parser.add_argument("--bind-address", default="0.0.0.0", help="address of the HTTPS port")  # noqa: S104
    add_secure_port_flags(parser, port)
    parser.add_argument("--authentication-kubeconfig", help="kubeconfig for TokenReviews (default: --kubeconfig)")
    parser.add_argument("--authorization-kubeconfig", help="kubeconfig for access reviews (default: --kubeconfig)")
    parser.add_argument("--v", "-v", type=int, default=0, help="log level: 4 or higher for debug")
    elect = parser.add_argument_group("leader election")
    add_bool(elect, "--leader-elect", True, "run only while holding the Lease")
    elect.add_argument("--leader-elect-lease-duration", type=flag_values.duration, default=15.0)
    elect.add_argument("--leader-elect-renew-deadline", type=flag_values.duration, default=10.0)
    elect.add_argument("--leader-elect-retry-period", type=flag_values.duration, default=2.0)
    elect.add_argument("--leader-elect-resource-lock", choices=["leases"], default="leases")
    elect.add_argument("--leader-elect-resource-name", default=lease)
    elect.add_argument("--leader-elect-resource-namespace", default="kube-system")


def parse_flags(parser: argparse.ArgumentParser, argv: Sequence[str]) -> argparse.Namespace:
    """
    Parse the flags. Unsupported flags only cause a warning, so that upstream's systemd units work unchanged.

    Exits with status 2 for an invalid value or a positional argument.
    """
    options, unknown = parser.parse_known_args(argv)
    positional = [word for word in unknown if not word.startswith("--")]
    if positional:
        parser.error(f"unrecognized arguments: {' '.join(positional)}; write flags as --name=value")
    if unknown:
        names = ", ".join(word.partition("=")[0] for word in unknown)
        sys.stderr.write(f"{parser.prog}: ignoring unsupported flags: {names}\n")
    return options


Background = Callable[[ApiClient], contextlib.AbstractAsyncContextManager[object]]


async def load_for_leader(module: str) -> None:
    """
    Import a module that only the leader needs in memory, while its Lease is still renewed.

    On a busy host the import can outlast the renew deadline, and every new leader would then lose the Lease again.
    """
    await asyncio.to_thread(importlib.import_module, module)


def run_component(
    options: argparse.Namespace,
    name: str,
    lead: Callable[[ApiClient], Awaitable[None]],
    *,
    elected: Callable[[int], None] = lambda transitions: None,
    pages: Mapping[str, Page] | None = None,
    checks: Checks = dict,
    background: Background = contextlib.nullcontext,
) -> int:
    """
    Run the component and return its exit status.

    The status is 0 after SIGTERM or SIGINT, and 1 if leadership is lost or the kubeconfig is unusable.

    Args:
        elected: With leader election, called before `lead` with a number that increases with every new leader.
        pages: Extra plain-text pages for the health port, by path.
        checks: Returns the current health checks, by name.
        background: Work that every replica does, whether or not it leads.
    """
    start_logging(options.v)
    try:
        run_service(run_until_signal(_run(options, name, lead, elected, pages, checks, background), name))
    except LeadershipLost as lost:
        log.error("%s. Exiting to restart as a follower.", lost)
        return 1
    except KubeconfigError as error:
        log.error("%s", error)
        return 1
    return 0


async def _run(
    options: argparse.Namespace,
    name: str,
    lead: Callable[[ApiClient], Awaitable[None]],
    elected: Callable[[int], None],
    pages: Mapping[str, Page] | None,
    checks: Checks,
    background: Background,
) -> None:
    settings = ElectionSettings(
        options.leader_elect_lease_duration, options.leader_elect_renew_deadline, options.leader_elect_retry_period
    )
    async with (
        ApiClient.from_kubeconfig(options.kubeconfig, user_agent=f"kube-{name}") as client,
        # Lease renewals use separate connections so that they never queue behind a burst of controller writes.
        ApiClient.from_kubeconfig(options.kubeconfig, user_agent=f"kube-{name}/leader-election", connections=2) as own,
        serving_secure_port(options, client, pages, checks),
        background(client),
    ):
        notify_ready()
        if not options.leader_elect:
            await lead(client)
            return
        elector = LeaderElector(
            own,
            namespace=options.leader_elect_resource_namespace,
            name=options.leader_elect_resource_name,
            identity=f"{socket.gethostname()}_{uuid.uuid4()}",
            settings=settings,
        )
        LEADING.set_function(lambda: float(elector.is_leader), options.leader_elect_resource_name)

        async def lead_as_elected() -> None:
            elected(elector.transitions)
            await lead(client)

        await elector.run(lead_as_elected)


def serving_secure_port(
    options: argparse.Namespace, client: ApiClient, pages: Mapping[str, Page] | None = None, checks: Checks = dict
) -> contextlib.AbstractAsyncContextManager[int | None]:
    """Serve health checks and metrics, unless the port is 0. The API server authorizes the requests for metrics."""
    if not options.secure_port:
        return contextlib.nullcontext(None)
    server = HealthServer({"ping": lambda: True}, allow=DelegatedAuth(client).allow, pages=pages, more_checks=checks)
    if options.tls_cert_file is None:
        return serving(server, host="127.0.0.1", port=options.secure_port, context=None)
    context = server_context(options.tls_cert_file, options.tls_private_key_file, options.client_ca_file)
    return serving(server, host=options.bind_address, port=options.secure_port, context=context)
