"""`lease-guard`: enforces the leases of protected applications on this node, without the kubelet and the runtime."""

import argparse
import logging
import time
from pathlib import Path

from cluster import settings
from cluster.process.logging_setup import log_to_stderr
from cluster.process.systemd import Watchdog

_CURRENT, _UNIT = Path("/opt/hanse/current"), Path("/etc/systemd/system/lease-guard.service")


def main() -> None:
    parser = argparse.ArgumentParser(prog="lease-guard", description=__doc__)
    parser.add_argument("--kubeconfig", required=True, help="the kubelet's")
    parser.add_argument("--root-dir", type=Path, default=Path(settings.KUBELET_DIR), help="the kubelet's")
    parser.add_argument("--cgroup-driver", choices=("cgroupfs", "systemd"), default="cgroupfs", help="the kubelet's")
    flags = parser.parse_args()
    log_to_stderr(logging.INFO)
    installed, watchdog, kubelet_file = _installed(), Watchdog(), flags.root_dir / settings.KUBELET_LEASES_NAME

    def is_replaced() -> bool:
        """Return whether to exit, so that systemd starts the new release, or with the new flags."""
        return _installed() != installed

    # Most nodes never get a fence, and then need no HTTP client in memory.
    while not kubelet_file.exists():
        if is_replaced():
            return
        watchdog.keep_alive()
        time.sleep(1)
    import uvloop

    from cluster.kubelet.lease_guard.service import serve

    uvloop.run(serve(flags.kubeconfig, kubelet_file, flags.cgroup_driver, is_replaced))


def _installed() -> tuple[Path, bytes]:
    return _CURRENT.resolve(), _UNIT.read_bytes() if _UNIT.exists() else b""


if __name__ == "__main__":
    main()
