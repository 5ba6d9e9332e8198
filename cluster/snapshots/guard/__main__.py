"""`etcd-guard`: keeps this host from serving a store that a restore has replaced, and rejoins the current one."""

import argparse
import logging
import threading
import time
from pathlib import Path

from cluster import settings
from cluster.process.systemd import notify_ready
from cluster.snapshots.guard.gateway import Gateway, GatewayError
from cluster.snapshots.guard.guard import Guard
from cluster.snapshots.guard.host import Host
from cluster.snapshots.guard.report import MemberReporter
from cluster.snapshots.programs import OWN_MEMBER

log = logging.getLogger("cluster.snapshots.guard")

INTERVAL = 2.0  # seconds
_CURRENT = Path("/opt/hanse/current")


def main() -> None:
    parser = argparse.ArgumentParser(prog="etcd-guard", description=__doc__)
    parser.add_argument("--name", required=True, help="the name of this host's member")
    parser.add_argument("--peer-url", required=True, help="the URL at which the other members reach it")
    parser.add_argument(
        "--wait-for-all-members",
        action="store_true",
        help="after a boot, serve only once all members have responded, or one that is serving",
    )
    parser.add_argument("--endpoint", default=OWN_MEMBER, help="the URL of this host's member (%(default)s)")
    flags = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    gateway = Gateway(Path(settings.ETCD_PKI_DIR))
    guard = Guard(Host(), gateway, flags.name, flags.peer_url, flags.endpoint, flags.wait_for_all_members)
    installed, last_error = _installed(), ""
    guard.check_peers()
    notify_ready()
    reporter = MemberReporter(guard.host, Gateway(Path(settings.ETCD_PKI_DIR)), flags.name, flags.endpoint)
    threading.Thread(target=reporter.run, daemon=True).start()
    while _installed() == installed:  # systemd then starts the new release, or with the new flags
        try:
            guard.check_store()
            last_error = ""
        except GatewayError as error:
            if str(error) != last_error:
                log.info("%s", error)
            last_error = str(error)
        time.sleep(INTERVAL)
        guard.check_peers()


def _installed() -> tuple[Path, bytes]:
    unit = Path("/etc/systemd/system/etcd-guard.service")
    return _CURRENT.resolve(), unit.read_bytes() if unit.exists() else b""


if __name__ == "__main__":
    main()
