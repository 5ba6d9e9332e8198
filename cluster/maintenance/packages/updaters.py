"""Finds other programs that install updates on a host by themselves."""

from dataclasses import dataclass

from cluster.maintenance.packages.model import Shell

_NAMES = {
    "apt-daily-upgrade.timer": "unattended-upgrades",
    "dnf-automatic.timer": "dnf-automatic",
    "dnf-automatic-install.timer": "dnf-automatic",
    "dnf5-automatic.timer": "dnf-automatic",
}
# Each of these timers can also be set up to install nothing.
_INSTALLING_TIMERS = r"""
if_active() { for timer; do if systemctl is-active --quiet "$timer"; then echo "$timer"; fi; done; }
if command -v unattended-upgrade >/dev/null; then
    enabled=1 interval=0
    eval "$(apt-config shell enabled APT::Periodic::Enable interval APT::Periodic::Unattended-Upgrade)"
    [ "$enabled" = 0 ] || [ "$interval" = 0 ] || if_active apt-daily-upgrade.timer
fi
if grep -qsiE '^ *apply_updates *= *(1|yes|true|on)' /etc/dnf/automatic.conf; then
    if_active dnf-automatic.timer dnf5-automatic.timer
fi
if_active dnf-automatic-install.timer
"""
RISK = "installs updates on all hosts at about the same time, without a drain or a health check"
"""Completes a sentence that begins with an updater's name."""


@dataclass(frozen=True, slots=True)
class Updater:
    name: str
    off_command: str
    """Turns it off, as root on the host."""


async def other_updaters(shell: Shell) -> list[Updater]:
    """Return the automatic updaters that are turned on. It changes nothing, and needs no release on the host."""
    timers = (await shell.run(["sh", "-c", _INSTALLING_TIMERS])).stdout.split()
    return [Updater(_NAMES[timer], f"systemctl disable --now {timer}") for timer in timers if timer in _NAMES]
