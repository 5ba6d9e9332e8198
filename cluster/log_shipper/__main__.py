"""`python -m cluster.log_shipper`: sends the logs of one node's containers and services to a receiver."""

import argparse
import logging
import signal
import sys
import threading
from pathlib import Path

from cluster import settings
from cluster.log_shipper import series
from cluster.log_shipper.journal import Journal
from cluster.log_shipper.node_api import NodeApi, node_name
from cluster.log_shipper.outputs.base import Output
from cluster.log_shipper.pod_logs import PodLogs
from cluster.log_shipper.positions import Positions, read_positions
from cluster.log_shipper.record import Source
from cluster.log_shipper.sender import Sender
from cluster.log_shipper.shipper import Shipper
from cluster.machinery.log_receiver import Receiver, ReceiverError, read_receiver
from cluster.process.flag_values import address_and_port
from cluster.process.logging_setup import log_to_stderr
from cluster.process.systemd import notify_ready, notify_stopping

log = logging.getLogger("cluster.log_shipper")


def parse_flags(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="log-shipper", description=__doc__)
    parser.add_argument("--to", required=True, metavar="ADDRESS", help="the receiver, e.g. kafka://b1:9092/logs")
    parser.add_argument("--credentials-file", type=Path, help="user:password or a token")
    parser.add_argument("--ca-file", type=Path, help="CA bundle (PEM) to verify the receiver's certificate")
    parser.add_argument("--kubeconfig", type=Path, required=True, help="the node's kubeconfig")
    parser.add_argument("--cluster-name", default="kubernetes")
    parser.add_argument("--hostname-override", default=node_name(), help="the Node's name")
    parser.add_argument("--pod-logs-dir", type=Path, default=Path(settings.POD_LOG_DIR))
    parser.add_argument("--state-dir", type=Path, default=Path(settings.LOG_SHIPPER_DIR))
    parser.add_argument("--units", default="", help="comma-separated units whose journal is sent")
    parser.add_argument(
        "--held-megabytes", type=int, default=256, help="limit for unsent logs kept after the kubelet deletes them"
    )
    parser.add_argument("--metrics-bind-address", type=address_and_port, default=("127.0.0.1", 9154))
    return parser.parse_args(argv)


def output_of(receiver: Receiver) -> Output:
    """Create the output for a receiver, importing only the client that it needs."""
    if receiver.kind == "kafka":
        from cluster.log_shipper.outputs.kafka import KafkaOutput

        return KafkaOutput(receiver)
    if receiver.kind == "gelf" and receiver.transport in ("tcp", "tls", "udp"):
        from cluster.log_shipper.outputs.gelf import GelfOutput

        return GelfOutput(receiver)
    from cluster.log_shipper.outputs.http import HttpOutput

    return HttpOutput(receiver)


def main() -> int:
    flags = parse_flags(sys.argv[1:])
    log_to_stderr(logging.INFO)
    stop, wake = threading.Event(), threading.Event()

    def end(*_: object) -> None:
        stop.set()
        wake.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, end)
    try:
        receiver = read_receiver(flags.to, credentials_file=flags.credentials_file, ca_file=flags.ca_file)
        with series.serving(flags.metrics_bind_address):
            _ship(flags, receiver, stop, wake)
    except (ReceiverError, OSError) as error:
        log.error("%s", error)
        return 1
    notify_stopping()
    return 0


def _ship(flags: argparse.Namespace, receiver: Receiver, stop: threading.Event, wake: threading.Event) -> None:
    file = flags.state_dir / "positions.json"
    try:
        known = read_positions(file)
    except (ValueError, TypeError, KeyError) as error:
        log.warning("%s is corrupt, so lines will be sent again: %s", file, error)
        known = Positions()
    node = NodeApi(flags.kubeconfig, flags.cluster_name, flags.hostname_override)
    logs = PodLogs(flags.pod_logs_dir, limit=flags.held_megabytes * 1024 * 1024, saved=known.logs)
    journal = Journal([unit for unit in flags.units.split(",") if unit], known.cursor)
    sender = Sender(output_of(receiver), wake, node.record_event)
    series.FAILING.set_function(sender.failing_seconds)
    service = Source(cluster=flags.cluster_name, node=flags.hostname_override)
    log.info("sending the logs of %s to %s", flags.hostname_override, receiver)
    notify_ready()
    Shipper(logs, journal, sender, node, file, service).run(stop, wake)


if __name__ == "__main__":
    sys.exit(main())
