"""`python -m cluster.dns`: the cluster's DNS server on one node."""

import argparse
import logging
import sys
from pathlib import Path

from cluster import settings as contract
from cluster.client.kubeconfig import KubeconfigError
from cluster.client.rest import ApiClient
from cluster.client.server_pool import SHARED_WITH_WATCHES
from cluster.dns.federations import ConfigError, NameSettings, read_federations, read_forward_zone
from cluster.dns.listening import InterfaceError
from cluster.dns.service import DnsSettings, serve_dns
from cluster.process.flag_values import address_and_port, explained, port
from cluster.process.service import run_service, run_until_signal, start_logging

log = logging.getLogger("cluster.dns")


def parse_flags(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cluster-dns", description=__doc__)
    parser.add_argument("--kubeconfig", required=True)
    parser.add_argument("--bind-address", default=contract.CLUSTER_DNS_ADDRESS)
    parser.add_argument("--port", type=port, default=53)
    parser.add_argument("--cluster-domain", default=contract.CLUSTER_DOMAIN)
    parser.add_argument("--service-cidr", default=contract.SERVICE_CIDR, help="Service CIDR, or one per IP family")
    parser.add_argument("--cluster-cidr", default=contract.POD_CIDR, help="pod CIDR; these clients may query any name")
    parser.add_argument(
        "--interface", default="hanse-dns0", help="interface for the bind address; empty to create none"
    )
    parser.add_argument("--forward", type=Path, default=Path("/etc/resolv.conf"), help="resolv.conf for external names")
    parser.add_argument(
        "--federations",
        type=explained(read_federations, ConfigError),
        default={},
        metavar="NAME=DOMAIN,…",
        help="federations for which service.namespace.NAME.svc is resolved; see also ConfigMap kube-system/kube-dns",
    )
    parser.add_argument(
        "--forward-zone",
        type=explained(read_forward_zone, ConfigError),
        action="append",
        default=[],
        metavar="ZONE=ADDRESS[:PORT],…",
        help="forward queries for a zone to these servers; may be repeated",
    )
    parser.add_argument("--healthz-bind-address", type=address_and_port, default=("127.0.0.1", 8181))
    parser.add_argument("--metrics-bind-address", type=address_and_port, default=("127.0.0.1", 9153))
    parser.add_argument("--ttl", type=int, default=5, help="TTL of responses in seconds")
    parser.add_argument("--v", "-v", type=int, default=0)
    return parser.parse_args(argv)


async def run(flags: argparse.Namespace) -> None:
    settings = DnsSettings(
        bind_address=flags.bind_address,
        port=flags.port,
        cluster_domain=flags.cluster_domain,
        service_cidr=flags.service_cidr,
        cluster_cidr=flags.cluster_cidr,
        interface=flags.interface,
        forward=flags.forward,
        healthz=flags.healthz_bind_address,
        metrics=flags.metrics_bind_address,
        ttl=flags.ttl,
        names=NameSettings(flags.federations, dict(flags.forward_zone)),
    )
    async with ApiClient.from_kubeconfig(
        flags.kubeconfig, user_agent="cluster-dns", connections=SHARED_WITH_WATCHES
    ) as client:
        await run_until_signal(serve_dns(settings, client), "cluster-dns")


def main() -> int:
    flags = parse_flags(sys.argv[1:])
    start_logging(flags.v)
    try:
        run_service(run(flags))
    except (InterfaceError, KubeconfigError, OSError) as error:
        log.error("%s", error)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
