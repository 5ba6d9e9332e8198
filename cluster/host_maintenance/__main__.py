"""Install this host's updates and reboot it, when the maintenance window gives it its turn. Started by a timer."""

import argparse
import datetime as dt
from pathlib import Path

from cluster.clock import utc_now
from cluster.host_maintenance.configuration import Configuration

OVERTIME = dt.timedelta(hours=2)
"""Hosts keep reporting after the window has closed, because the last one may still be rebooting."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="host-maintenance", description=__doc__, allow_abbrev=False)
    parser.add_argument("--config", type=Path, required=True, help="the file with the window and the host's roles")
    parser.add_argument("--host-lock", type=Path, required=True, help="the file that `provision` locks")
    flags = parser.parse_args()
    config = Configuration.parse(flags.config.read_text())
    if config.window.opened_at(utc_now(), OVERTIME):
        # Imported lazily: the API client takes longer to load than a run outside the window.
        from cluster.host_maintenance.service import serve

        serve(config, flags.host_lock)


if __name__ == "__main__":
    main()
