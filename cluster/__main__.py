"""`hanse-cluster` (or `python -m cluster`): a single-process control plane without etcd, for development and tests."""

import argparse
import asyncio
import gc
import logging
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from cluster import settings
from cluster.api import versions
from cluster.generated_files import REINSTALL_HINT, missing_generated
from cluster.process.environment import collect_garbage_rarely
from cluster.process.error_messages import messages_of
from cluster.process.flag_values import address, port
from cluster.process.logging_setup import log_to_stderr
from cluster.process.open_files import raise_limit
from cluster.shell_quoting import export_command


def _run_seconds(text: str) -> float:
    from cluster.single_process.hollow.pod_status import run_seconds

    try:
        return run_seconds(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def parse(argv: Sequence[str]) -> argparse.Namespace:
    called = Path(sys.argv[0]).name
    parser = argparse.ArgumentParser(
        prog=called if called == "hanse-cluster" else "python -m cluster",
        description="Run the API server, controller manager and scheduler in one process, without etcd.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    versions.add_flag(parser, "--kubernetes-version")
    add("--data-dir", type=Path, help="directory for objects and keys (default: discard them on exit)")
    add("--bind-address", type=address, default="127.0.0.1", help="address to listen on (default: %(default)s)")
    add("--secure-port", type=port, default=settings.APISERVER_PORT, help="port; 0 picks a free one (%(default)s)")
    add("--service-cluster-ip-range", default=settings.SERVICE_CIDR, help="Service CIDR (%(default)s)")
    add("--kubeconfig-out", type=Path, help="path to write the kubeconfig to (default: in the data directory)")
    add("--hollow-nodes", type=int, default=0, help="number of simulated Nodes to schedule Pods on (default: 0)")
    add(
        "--hollow-job-seconds",
        type=_run_seconds,
        default=1.0,
        help="seconds that the Pods of Jobs run on simulated Nodes, or 'forever' (default: 1)",
    )
    add("--controllers", default="*", help="controllers to run, e.g. '*,-deployment'; empty for none (default: all)")
    add("--no-scheduler", action="store_true", help="do not schedule Pods")
    add(
        "--apiserver-flag",
        action="append",
        default=[],
        metavar="FLAG",
        help="flag for the API server, as in --apiserver-flag=--anonymous-auth=true; can be repeated",
    )
    add("--crds", type=Path, action="append", default=[], help="file or directory of CRDs to install; can be repeated")
    add("--stop-on-eof", action="store_true", help="exit when standard input is closed, e.g. by the parent process")
    add("-v", "--v", dest="verbosity", type=int, default=0, help="log level: 1 for info, 4 or higher for debug")
    return parser.parse_args(argv)


async def serve(flags: argparse.Namespace) -> None:
    """Serve until SIGTERM, SIGINT or end of standard input. Raises the errors of `control_plane.running`."""
    from cluster.single_process.control_plane import Settings, running

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    if flags.stop_on_eof:
        try:
            loop.add_reader(sys.stdin.fileno(), _stop_on_eof, stop)
        except PermissionError:  # a regular file or /dev/null cannot be polled: treat it as EOF
            stop.set()
    wanted = Settings(
        data_dir=flags.data_dir,
        bind_address=flags.bind_address,
        secure_port=flags.secure_port,
        service_cluster_ip_range=flags.service_cluster_ip_range,
        kubeconfig_out=flags.kubeconfig_out,
        hollow_nodes=flags.hollow_nodes,
        hollow_job_seconds=flags.hollow_job_seconds,
        controllers=flags.controllers,
        scheduler=not flags.no_scheduler,
        apiserver_flags=tuple(flags.apiserver_flag),
        crds=tuple(flags.crds),
        kubernetes_version=flags.kubernetes_version,
    )
    async with running(wanted, with_parts=True) as plane:
        sys.stdout.write(f"{plane.url} is ready\n{export_command('KUBECONFIG', plane.kubeconfig)}\n")
        sys.stdout.flush()
        await stop.wait()


def _stop_on_eof(stop: asyncio.Event) -> None:
    if not os.read(sys.stdin.fileno(), 4096):
        asyncio.get_running_loop().remove_reader(sys.stdin.fileno())
        stop.set()


def main(argv: Sequence[str] | None = None) -> int:
    flags = parse(sys.argv[1:] if argv is None else argv)
    levels = {0: logging.WARNING, 1: logging.INFO, 2: logging.INFO, 3: logging.INFO}
    log_to_stderr(levels.get(flags.verbosity, logging.DEBUG), "%(asctime)s %(levelname)s %(name)s: %(message)s")
    if missing := missing_generated():
        sys.stderr.write(f"the control plane cannot run: generated code in {missing[0]} is missing. {REINSTALL_HINT}\n")
        return 1
    import uvloop

    from cluster.machinery.status_errors import ServiceUnavailable, Timeout

    raise_limit()  # each watch needs a descriptor for the client and one for the server
    collect_garbage_rarely()
    failed = False
    try:
        uvloop.run(serve(flags))
    except* (OSError, ValueError, ServiceUnavailable, Timeout) as errors:
        failed = True
        for message in messages_of(errors):
            sys.stderr.write(f"the control plane cannot run: {message}\n")
    gc.freeze()  # the interpreter's final collections would scan every object
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
