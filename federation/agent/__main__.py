"""
The agent of a pull-mode member cluster.

`python -m federation.agent --cluster=NAME --federation-server=URL --token-file=F
--discovery-token-ca-cert-hash=sha256:… [--kubeconfig=F]`. Without a kubeconfig it uses the in-cluster configuration.
"""

import argparse
import asyncio
import logging
import os
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from cluster.api import versions
from cluster.client.component import add_bool, parse_flags
from cluster.client.kubeconfig import ClientConfig, KubeconfigError, in_cluster_config, load_kubeconfig
from cluster.pki.authority import PkiError
from cluster.pki.pinning import check_pin
from cluster.process import open_files
from cluster.process.flag_values import explained
from cluster.process.service import run_until_signal, start_logging
from cluster.process.systemd import notify_ready

log = logging.getLogger(__name__)


def _server(text: str) -> str:
    if not text.startswith("https://"):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not an https URL; expected the form https://fed.example.com:7443"
        )
    return text.rstrip("/")


def parse(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="federation-agent",
        description="Connect a cluster to a federation that cannot reach it directly.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--cluster", required=True, help="name of this cluster in the federation")
    add("--federation-server", required=True, type=_server, help="https URL of the federation")
    add("--token-file", type=Path, help="file with the bootstrap token; needed until a certificate is issued")
    add(
        "--discovery-token-ca-cert-hash",
        action="append",
        type=explained(check_pin, PkiError),
        default=[],
        help="hash of the federation's CA",
    )
    add("--kubeconfig", help="kubeconfig for this cluster (default: in-cluster configuration)")
    add("--member-server", default="", help="external URL of this cluster's API (default: from the kubeconfig)")
    add_bool(parser, "--tunnel", True, "let the federation access this cluster's API through a tunnel")
    add("--v", "-v", type=int, default=0, help="log level; 4 or higher enables debug messages")
    return parse_flags(parser, argv)


def main(argv: Sequence[str] | None = None) -> int:
    options = parse(sys.argv[1:] if argv is None else argv)
    start_logging(options.v)
    versions.serve(versions.NEWEST)  # it must know every field that the federation may send
    try:
        ClientConfig(servers=(options.federation_server,)).behind_proxy(os.environ)  # rejects an invalid proxy
        member = _member_config(options.kubeconfig)
    except KubeconfigError as error:
        log.error("%s", error)
        return 1
    open_files.raise_limit()
    with asyncio.Runner(loop_factory=_loop_factory()) as runner:
        runner.run(_run_until_stopped(options, member))
    return 0


def _member_config(kubeconfig: str | None) -> ClientConfig:
    """Load the member's client configuration. The in-cluster one never uses a proxy. Raises KubeconfigError."""
    if kubeconfig:
        return load_kubeconfig(kubeconfig).behind_proxy(os.environ)
    return in_cluster_config(os.environ)


def _loop_factory() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return uvloop's loop factory if it is installed. The agent image omits it, which saves a third of its size."""
    try:
        from uvloop import new_event_loop
    except ImportError:
        return None
    return new_event_loop


def _authority(member: ClientConfig) -> bytes:
    if member.ca_file is None or member.ca_data:
        return member.ca_data
    try:
        return member.ca_file.read_bytes()
    except OSError as error:
        log.warning("cannot read the cluster's CA, so other agents cannot probe it: %s", error)
        return b""


async def _run_until_stopped(options: argparse.Namespace, member: ClientConfig) -> None:
    from federation.agent.agent import run
    from federation.agent.login import AgentOptions
    from federation.agent.proxy import run_with_cluster_proxy

    # Inside a Pod the address is the cluster's own Service IP, which is useless elsewhere.
    shown = options.member_server or (member.servers[0] if options.kubeconfig else "")
    pins = tuple(options.discovery_token_ca_cert_hash)
    authority = await asyncio.to_thread(_authority, member)
    invited = AgentOptions(
        options.cluster,
        options.federation_server,
        options.token_file,
        pins,
        shown,
        authority,
        options.tunnel,
        member_kubeconfig=Path(options.kubeconfig) if options.kubeconfig else None,
        pod="" if options.kubeconfig else socket.gethostname(),
    )
    notify_ready()
    if options.kubeconfig:
        await run_until_signal(run(invited, member), "agent")
    else:
        await run_until_signal(run_with_cluster_proxy(member, lambda: run(invited, member)), "agent")


if __name__ == "__main__":
    sys.exit(main())
