"""The program of the Service gateway's Pods: `python -m federation.multicluster.proxy --address=IP --folder=DIR`."""

import argparse
import asyncio
import dataclasses
import os
import signal
from pathlib import Path

from cluster.client.kubeconfig import in_cluster_config
from cluster.client.rest import ApiClient
from cluster.process import open_files
from cluster.process.service import start_logging
from federation.multicluster.gateway.settings import NAME
from federation.multicluster.kinds import EXPORTS
from federation.multicluster.proxy.configuration import Listening
from federation.multicluster.proxy.gateway import Gateway


async def _run(options: argparse.Namespace) -> None:
    terminating = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminating.set)
    exports = dataclasses.replace(EXPORTS, version=options.exports_version)
    async with ApiClient(in_cluster_config(os.environ)) as client:
        await Gateway(client, exports, Listening(options.address, options.folder), "haproxy").run(terminating)


def main() -> None:
    parser = argparse.ArgumentParser(prog=NAME, description="Run a Pod of the Service gateway.", allow_abbrev=False)
    parser.add_argument("--address", required=True, help="IP address of the Pod")
    parser.add_argument("--folder", required=True, type=Path, help="directory for the files and sockets of HAProxy")
    parser.add_argument("--exports-version", default=EXPORTS.version, help="API version of ServiceExport")
    options = parser.parse_args()
    start_logging(0)
    open_files.raise_limit()
    asyncio.run(_run(options))


if __name__ == "__main__":
    main()
