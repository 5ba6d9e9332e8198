"""
The federation controller manager: `python -m federation.controller_manager --kubeconfig=F [--leader-elect=false]`.

Tracks the health, capacity and credentials of member clusters, and signs agent certificates if a CA is configured.
Propagates placed objects to members and publishes DNS records for federated Services (--dns-zone).
"""

import argparse
import asyncio
import contextlib
import datetime as dt
import os
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from yarl import URL

from cluster.api import versions
from cluster.client.component import add_bool, add_component_flags, parse_flags, run_component
from cluster.client.rest import ApiClient
from cluster.process.environment import collect_garbage_rarely
from cluster.process.flag_values import duration
from federation.controllers.dns.prober import probing
from federation.controllers.member_lookout import MemberLookout
from federation.controllers.watch_members import ClusterStatusController
from federation.dns.flags import add_name_servers_flag
from federation.dns.key_files import KeyFileError
from federation.dns.providers.choose import EMBEDDED, PROVIDERS, OptionsError, ProviderOptions, check_options
from federation.dns.secondaries import read_secondary

LIFETIME = 90 * 86400.0
"""Default agent certificate lifetime in seconds, the same as for cluster certificates."""


def _other_host(text: str) -> tuple[str, URL]:
    name, _, url = text.partition("=")
    if not (name and URL(url).host and URL(url).port):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=URL")
    return name, URL(url)


def _host(text: str) -> tuple[str, str]:
    name, _, address = text.partition("=")
    if not (name and (address := (URL(address).host or "") if "://" in address else address)):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=ADDRESS")
    return name, address


def parse(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="federation-controller-manager", description="Run the federation controllers.", allow_abbrev=False
    )
    add_component_flags(parser, lease="federation-controller-manager", port=0)
    versions.add_flag(parser)
    parser.add_argument("--federation-name", default="federation", help="federation name, used in Service DNS names")
    parser.add_argument("--dns-zone", default="", help="DNS zone for federated Services; empty disables DNS")
    parser.add_argument("--dns-provider", choices=PROVIDERS, default=EMBEDDED, help="DNS provider of the zone")
    parser.add_argument(
        "--dns-server",
        action="append",
        default=[],
        metavar="ADDRESS[:PORT]",
        help="rfc2136: name server of the zone, primary first; may be repeated. webhook: its URL",
    )
    parser.add_argument("--dns-key-file", type=Path, help="rfc2136: TSIG key file in tsig-keygen format")
    parser.add_argument("--dns-zone-id", default="", help="route53: hosted zone ID (default: look it up by name)")
    parser.add_argument("--dns-private-zone", action="store_true", help="route53: use the private hosted zone")
    parser.add_argument(
        "--dns-credentials-file", type=Path, help="file with the API token, or for route53 with AWS credentials"
    )
    add_name_servers_flag(parser)
    parser.add_argument(
        "--dns-zone-server",
        type=read_secondary,
        action="append",
        default=[],
        metavar="[NAME=]ADDRESS[:PORT]",
        help="embedded name server or secondary that must have the records of ACME challenges; may be repeated",
    )
    add_bool(parser, "--multicluster-services", True, "enable the Multi-Cluster Services API (ServiceExport)")
    parser.add_argument(
        "--move-directory",
        type=Path,
        default=os.environ.get("STATE_DIRECTORY"),
        help="directory for the temporary repositories of moves (default: $STATE_DIRECTORY, which systemd sets)",
    )
    parser.add_argument(
        "--other-host",
        type=_other_host,
        action="append",
        default=[],
        metavar="NAME=URL",
        help="another host of the federation and its etcd URL, so that its loss is reported; may be repeated",
    )
    parser.add_argument(
        "--host",
        type=_host,
        action="append",
        default=[],
        metavar="NAME=ADDRESS",
        help="a host of the federation and its address or URL, which shows the site that it is in; may be repeated",
    )
    add_bool(parser, "--on-operator-machine", False, "the federation has no dedicated hosts, which needs attention")
    sign = parser.add_argument_group("agent certificate signing")
    sign.add_argument("--cluster-signing-cert-file", type=Path, help="client CA certificate of the API server")
    sign.add_argument("--cluster-signing-key-file", type=Path, help="CA key; both are required to admit agents")
    sign.add_argument(
        "--cluster-signing-duration", type=duration, default=LIFETIME, help="maximum certificate lifetime"
    )
    parser.set_defaults(leader_elect_resource_namespace="federation-system")
    return parse_flags(parser, argv)


def _provider(options: argparse.Namespace) -> ProviderOptions:
    return ProviderOptions(
        options.dns_provider,
        options.dns_zone,
        tuple(options.dns_server),
        options.dns_key_file,
        options.dns_zone_id,
        options.dns_private_zone,
        options.dns_credentials_file,
    )


async def run_controllers(
    client: ApiClient, options: argparse.Namespace, epoch: int | None, outages: Mapping[str, float] | None = None
) -> None:
    """Convert the store, then run all controllers until cancelled. `epoch` is this term as leader, if elected."""
    # Imported late because only the leader needs these modules.
    from federation.applications.decisions.findings import Installation
    from federation.controller_manager.collect_dependents import DependentCollector
    from federation.controller_manager.default_roles import DefaultRoles
    from federation.controller_manager.maintenance.controller import MaintenanceController
    from federation.controller_manager.operate_on_data import run_operations
    from federation.controller_manager.publish_profiles import ClusterProfileController
    from federation.controller_manager.share_quotas import QuotaShareController
    from federation.controllers.admit_agents import AgentCertificateController, Signer
    from federation.controllers.certificates.controller import run_certificate_controller
    from federation.controllers.dns.controller import DnsOptions, run_dns_controller
    from federation.controllers.import_services import ServiceImportController
    from federation.controllers.keep_remedies import ClusterRemedyController
    from federation.controllers.propagation import run_propagation
    from federation.problems.reporter import ProblemReporter, silent_hosts
    from federation.upgrades.convert import convert_store

    await convert_store(client, epoch)
    members = ClusterStatusController(client, outages=outages)
    hosts = dict(options.other_host)
    addresses = {name: {each for other, each in options.host if other == name} for name, _ in options.host}
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(members.run(), name="members")
        propagation = run_propagation(
            client,
            members,
            lambda sources, _: DependentCollector(client, sources.templates).run(),
            lambda sources, _: QuotaShareController(client, sources).run(),
            lambda sources, data: ProblemReporter(
                client, sources, data, members.secrets, options.federation_name, hosts
            ).run(),
            operate=lambda data, operations, applications: run_operations(
                client,
                members,
                data,
                operations,
                applications,
                options.move_directory,
                Installation(options.federation_name, options.dns_zone, addresses, options.on_operator_machine),
                lambda data, access: MaintenanceController(client, data, access, lambda: silent_hosts(hosts)).run(),
            ),
        )
        tasks.create_task(propagation, name="propagation")
        tasks.create_task(DefaultRoles(client).run(), name="default roles")
        tasks.create_task(
            ClusterProfileController(client, members.clusters, options.federation_name).run(), name="cluster profiles"
        )
        remedies = ClusterRemedyController(client, members.clusters, isolated=lambda: members.isolated)
        tasks.create_task(remedies.run(), name="remedies")
        if options.multicluster_services:
            imports = ServiceImportController(
                members.clusters, members.secrets, client.config, isolated=lambda: members.isolated
            )
            tasks.create_task(imports.run(), name="imports")
        dns = DnsOptions(
            options.federation_name,
            options.dns_zone,
            _provider(options),
            epoch,
            options.dns_name_servers,
            options.dns_zone_server,
            [str(url.host) for _, url in options.other_host],
        )
        tasks.create_task(run_certificate_controller(client, dns, options.dns_zone_server), name="certificates")
        if options.dns_zone:
            tasks.create_task(run_dns_controller(client, members, dns), name="names")
        if options.cluster_signing_cert_file and options.cluster_signing_key_file:
            signer = Signer(
                options.cluster_signing_cert_file,
                options.cluster_signing_key_file,
                dt.timedelta(seconds=options.cluster_signing_duration),
            )
            tasks.create_task(AgentCertificateController(client, members.clusters, signer).run(), name="agents")


def main(argv: Sequence[str] | None = None) -> int:
    options = parse(sys.argv[1:] if argv is None else argv)
    versions.serve(options.emulated_version)
    epochs: list[int] = []
    try:
        check_options(_provider(options))
    except (OptionsError, KeyFileError) as error:
        sys.stderr.write(f"federation-controller-manager: {error}\n")
        return 1

    lookout = MemberLookout()

    async def lead(client: ApiClient) -> None:
        await run_controllers(client, options, epochs[-1] if epochs else None, await lookout.hand_over())

    @contextlib.asynccontextmanager
    async def background(client: ApiClient) -> AsyncIterator[None]:
        async with lookout.watching(client), probing(client) if options.dns_zone else contextlib.nullcontext():
            yield

    collect_garbage_rarely()
    return run_component(options, "federation-controller-manager", lead, elected=epochs.append, background=background)


if __name__ == "__main__":
    sys.exit(main())
