"""DNS flags that the API server and the controller manager share."""

import argparse


def add_name_servers_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dns-name-servers",
        type=lambda text: tuple(name.rstrip(".").lower() for name in text.split(",") if name),
        metavar="NAME,...",
        help="the embedded name servers in the zone, whose names hosts cannot use (default: ns1, ns2 and so on)",
    )
