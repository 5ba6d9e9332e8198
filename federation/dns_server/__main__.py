"""`python -m federation.dns_server`: authoritative name server of the federation's zone."""

import argparse
import logging
import os
import sys
from ipaddress import ip_address, ip_network
from pathlib import Path

from cluster.client.component import add_secure_port_flags, serving_secure_port
from cluster.client.kubeconfig import KubeconfigError
from cluster.client.rest import ApiClient
from cluster.process.flag_values import explained, port
from cluster.process.service import run_service, run_until_signal, start_logging
from federation.dns.key_files import read_key_file
from federation.dns.secondaries import read_secondary
from federation.dns_server.service import DnsServerSettings, serve

log = logging.getLogger("federation.dns_server")


def name_server(text: str) -> tuple[str, str]:
    name, _, address = text.partition("=")
    if not name:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=ADDRESS, e.g. ns1.example.com=192.0.2.1")
    return name.rstrip(".").lower(), address


def parse_flags(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="federation-dns", description=__doc__)
    parser.add_argument("--kubeconfig", required=True, help="kubeconfig for the federation API server")
    parser.add_argument("--zone", required=True, help="DNS zone to serve, e.g. example.com")
    parser.add_argument("--bind-address", default="127.0.0.1")
    parser.add_argument("--port", type=port, default=53)
    parser.add_argument(
        "--name-server",
        type=name_server,
        action="append",
        default=[],
        metavar="NAME=ADDRESS",
        help="a name server of the zone, this one first; may be repeated; default ns1.ZONE=BIND-ADDRESS",
    )
    parser.add_argument(
        "--address-record",
        type=name_server,
        action="append",
        default=[],
        metavar="NAME=ADDRESS",
        help="an address record in the zone, such as one for the API's name; may be repeated",
    )
    parser.add_argument(
        "--rate-limit", type=int, default=1000, help="UDP responses per second per network (/24, /56); 0: no limit"
    )
    parser.add_argument(
        "--secondary",
        type=explained(read_secondary),
        action="append",
        default=[],
        metavar="[NAME=]ADDRESS[:PORT]",
        help="secondary to NOTIFY of changes, listed in NS records if it has a name; may be repeated",
    )
    parser.add_argument(
        "--transfer-key-file",
        type=explained(lambda text: read_key_file(Path(text))),
        action="append",
        default=[],
        metavar="FILE",
        help="TSIG keys for zone transfers, in tsig-keygen format; the first one signs; may be repeated",
    )
    parser.add_argument(
        "--allow-transfer",
        type=ip_network,
        action="append",
        default=[],
        metavar="NETWORK",
        help="network allowed to request signed transfers (default: the secondaries, else any); may be repeated",
    )
    parser.add_argument(
        "--state-dir",
        type=Path,
        default=os.environ.get("STATE_DIRECTORY") or None,
        help="directory in which to save the zone, to serve it after a restart (default: systemd's $STATE_DIRECTORY)",
    )
    add_secure_port_flags(parser, port=0)
    parser.add_argument("--v", "-v", type=int, default=0)
    return parser.parse_args(argv)


async def run(flags: argparse.Namespace) -> None:
    servers: dict[str, list[str]] = {}
    for name, address in flags.name_server or [(f"ns1.{flags.zone.rstrip('.').lower()}", flags.bind_address)]:
        # A wildcard bind address must not be published.
        servers.setdefault(name, []).extend([address] if address and not ip_address(address).is_unspecified else [])
    for server in flags.secondary:
        if server.name:
            servers.setdefault(server.name, []).append(server.address)
    settings = DnsServerSettings(
        flags.bind_address,
        flags.port,
        flags.zone,
        servers,
        flags.rate_limit,
        keys=[key for keys in flags.transfer_key_file for key in keys],
        secondaries=flags.secondary,
        allow_transfer=flags.allow_transfer,
        state_dir=flags.state_dir,
        addresses=flags.address_record,
    )
    async with (
        ApiClient.from_kubeconfig(flags.kubeconfig, user_agent="federation-dns", connections=2) as client,
        # Reviews have their own connection, so that unauthenticated requests cannot delay the watch of the records.
        ApiClient.from_kubeconfig(flags.kubeconfig, user_agent="federation-dns", connections=1) as reviews,
        serving_secure_port(flags, reviews),
    ):
        await run_until_signal(serve(settings, client), "federation-dns")


def main() -> int:
    flags = parse_flags(sys.argv[1:])
    start_logging(flags.v)
    try:
        run_service(run(flags))
    except (KubeconfigError, OSError, ValueError) as error:
        log.error("%s", error)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
