"""`python -m cluster.ingress`: configures one node's HAProxy from Ingresses and Gateways."""

import argparse
import logging
import os
import socket
import sys
from pathlib import Path

from cluster.client.kubeconfig import KubeconfigError
from cluster.client.rest import ApiClient
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.haproxy.manager import ReloadFailed
from cluster.ingress.nginx.values import networks
from cluster.ingress.service import IngressService, IngressSettings
from cluster.machinery.objects import Key
from cluster.process.flag_values import address, address_and_port, port
from cluster.process.service import run_service, run_until_signal, start_logging

log = logging.getLogger("cluster.ingress")

CONNECTIONS = 80
"""Each watch uses one, including Secret watches. The rest are for status updates."""


def secret(text: str) -> Key:
    """Parse `NAMESPACE/NAME`. Raises ArgumentTypeError."""
    namespace, _, name = text.partition("/")
    if not namespace or not name:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAMESPACE/NAME")
    return Key(namespace, name)


def parse_flags(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cluster-ingress", description=__doc__)
    parser.add_argument("--kubeconfig", required=True)
    parser.add_argument("--hostname-override", default=socket.gethostname(), help="name of this host's Node")
    parser.add_argument("--node-ip", type=address, required=True, help="this node's address")
    parser.add_argument("--second-node-ip", default="", help="second node IP (dual-stack)")
    parser.add_argument(
        "--cluster-cidr",
        type=networks,
        help="Pod networks, separated by commas; an ExternalName backend cannot lead to other namespaces' Pods in them",
    )
    parser.add_argument("--http-port", type=port, default=80)
    parser.add_argument("--https-port", type=port, default=443)
    parser.add_argument("--haproxy", default="haproxy", help="HAProxy binary, used to validate configurations")
    parser.add_argument(
        "--cluster-dns", default="", help="cluster DNS address, used to resolve external authentication servers"
    )
    parser.add_argument("--haproxy-user", default="", help="user that HAProxy workers run as if root starts HAProxy")
    parser.add_argument("--haproxy-metrics-port", type=port, default=0, help="metrics port on loopback; 0 disables it")
    parser.add_argument(
        "--folder", type=Path, default=Path("/var/lib/hanse/ingress"), help="HAProxy configuration directory"
    )
    parser.add_argument(
        "--run-folder",
        type=Path,
        default=Path("/run/hanse-ingress"),
        help="directory for HAProxy's socket and PID file",
    )
    parser.add_argument(
        "--default-certificate",
        type=secret,
        default=Key("kube-system", "ingress-default-certificate"),
        metavar="NAMESPACE/NAME",
        help="Secret with the default TLS certificate",
    )
    parser.add_argument(
        "--reserve-hosts", action="store_true", help="reserve each Ingress host for the namespace that used it first"
    )
    parser.add_argument("--healthz-bind-address", type=address_and_port, default=("127.0.0.1", 10254))
    parser.add_argument("--v", "-v", type=int, default=0)
    return parser.parse_args(argv)


async def run(flags: argparse.Namespace) -> None:
    settings = IngressSettings(
        node_name=flags.hostname_override.lower(),
        node_addresses=(flags.node_ip, flags.second_node_ip) if flags.second_node_ip else (flags.node_ip,),
        haproxy_settings=HaproxySettings(
            socket=flags.run_folder / "haproxy.sock",
            bind_addresses=("", "::") if flags.second_node_ip else ("",),
            metrics_port=flags.haproxy_metrics_port,
            name_server=flags.cluster_dns,
            user=flags.haproxy_user,
        ),
        folder=flags.folder,
        pid_file=flags.run_folder / "haproxy.pid",
        haproxy=flags.haproxy,
        ports=(flags.http_port, flags.https_port),
        default_certificate=flags.default_certificate,
        healthz=flags.healthz_bind_address,
        reserve_hosts=flags.reserve_hosts,
        pod_networks=flags.cluster_cidr or (),
    )
    async with ApiClient.from_kubeconfig(flags.kubeconfig, user_agent="ingress", connections=CONNECTIONS) as client:
        await run_until_signal(IngressService(settings, client).run(), "ingress")


def main() -> int:
    flags = parse_flags(sys.argv[1:])
    start_logging(flags.v)
    os.umask(0o077)  # the files include private keys
    try:
        run_service(run(flags))
    except (KubeconfigError, ReloadFailed, OSError) as error:
        log.error("%s", error)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
