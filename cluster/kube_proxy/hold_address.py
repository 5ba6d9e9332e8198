"""
`python -m cluster.kube_proxy.hold_address`: manages the API's virtual IP without the rest of kube-proxy.

For hosts that run an apiserver but no Pods. The flags are the same as kube-proxy's.
"""

import argparse
import asyncio
import ipaddress
import logging
import sys
from collections.abc import Sequence

from cluster.client.kubeconfig import KubeconfigError, load_kubeconfig
from cluster.kube_proxy.announced_address import VirtualAddressError, on_present_interface
from cluster.kube_proxy.virtual_address import hold_virtual_address
from cluster.process.service import run_until_signal, start_logging
from cluster.process.systemd import notify_ready

log = logging.getLogger("cluster.kube_proxy.hold_address")


def parse_flags(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="api-address", description=__doc__, allow_abbrev=False)
    parser.add_argument("--kubeconfig", required=True, help="its first server must be this host's apiserver")
    parser.add_argument("--api-virtual-address", required=True, type=ipaddress.IPv4Interface, metavar="ADDRESS/PREFIX")
    parser.add_argument("--api-virtual-address-interface", required=True)
    parser.add_argument("--hostname-override", required=True, help="host name, used as the Lease holder identity")
    parser.add_argument("--v", "-v", type=int, default=0)
    return parser.parse_args(argv)


async def run(flags: argparse.Namespace) -> None:
    """Run until SIGTERM. Raises KubeconfigError or VirtualAddressError."""
    wanted = on_present_interface(flags.api_virtual_address, flags.api_virtual_address_interface)
    server = load_kubeconfig(flags.kubeconfig).servers[0]
    notify_ready()
    work = hold_virtual_address(wanted, flags.kubeconfig, server, flags.hostname_override)
    await run_until_signal(work, "api-address")


def main(argv: Sequence[str] | None = None) -> int:
    flags = parse_flags(sys.argv[1:] if argv is None else argv)
    start_logging(flags.v)
    try:
        asyncio.run(run(flags))
    except (KubeconfigError, VirtualAddressError) as error:
        log.error("%s", error)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
