"""Upgrades a federation's control plane. The caller holds the lock."""

from pathlib import Path

from federation.host.home import Home
from federation.host.lifecycle.backups import backup
from federation.host.lifecycle.choose import deployment_of
from federation.host.lifecycle.deployment import Upgraded as Upgraded, UpgradeOptions as UpgradeOptions
from federation.host.lifecycle.new_defaults.adopt import record_before_restart
from federation.provisioning import ProgressCallback


def needs_upgrade(home: Home, options: UpgradeOptions, report: ProgressCallback) -> bool:
    """Run the upgrade's checks, and return whether it would change anything. Raises FederateError."""
    return deployment_of(home, report).needs_upgrade(options)


def upgrade(home: Home, options: UpgradeOptions, report: ProgressCallback) -> Upgraded:
    """Back the federation up, then move it to the installed version of Hanse. Raises FederateError."""

    def prepare() -> Path:
        file = backup(home, None, report, options.password)
        if not options.back:
            record_before_restart(home)
        return file

    return deployment_of(home, report).upgrade(options, prepare)
