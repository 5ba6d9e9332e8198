"""One etcd host's part in the off-site copy: read its report, give it the state, and start its upload."""

from dataclasses import replace
from typing import NamedTuple

from cluster.process.atomic_file import SHELL_FUNCTIONS
from cluster.snapshots.offsite.layout import ON_HOST, REPORT, Report, StateFile, parse_report, states_among
from provisioner.operations import host_snapshots
from provisioner.transports.base import Transport

UNIT = host_snapshots.UPLOAD_UNIT
_READ = r"""
[ -e "/etc/systemd/system/$3.service" ] && cd "$1" || exit 0
systemctl is-failed "$3.service"
echo *.state
cat "$2" 2>/dev/null || true
"""
# A running upload may be reading the previous state, which is $3.
_STORE = f"""{SHELL_FUNCTIONS}
set -eu; umask 077; cd "$1"
cat > received; [ "$(stat --format=%s received)" = "$4" ]; rename_durably received "$2"
find . -name '*.state' ! -name "$2" ! -name "$3" -delete
"""


class HostCopy(NamedTuple):
    state: StateFile | None
    report: Report


async def read_host_copy(transport: Transport) -> HostCopy | None:
    """Return None if the host is not set up to upload. Raises HostUnreachableError."""
    output = (await transport.run(["sh", "-c", _READ, "sh", str(ON_HOST), REPORT, UNIT])).stdout
    if not output:
        return None
    activity, names, text = f"{output}\n\n".split("\n", 2)
    report = parse_report(text)
    if activity == "failed" and not report.error:
        report = replace(report, error=f"see `journalctl -u {UNIT}` on that host")
    return HostCopy(max(states_among(names.split()), default=None), report)


async def store_state(transport: Transport, state: StateFile, content: bytes, previous: StateFile | None) -> None:
    """Raises ProvisionError."""
    arguments = [str(ON_HOST), state.name, (previous or state).name, str(len(content))]
    result = await transport.stream_in(["sh", "-c", _STORE, "sh", *arguments], iter([content]))
    next_step = f"Check the free space in {ON_HOST} on the host, then run again."
    result.checked("cannot store the encrypted state", next_step, transport.host)


async def upload(transport: Transport) -> str:
    """Take a snapshot and upload it. Return the reason for a failure, or an empty string."""
    await transport.run(["systemctl", "reset-failed", host_snapshots.UNIT])  # also resets its start limit
    if (await transport.run(["systemctl", "start", host_snapshots.UNIT, UNIT])).exit_code == 0:
        return ""
    copy = await read_host_copy(transport)
    return (copy and copy.report.error) or f"no snapshot was taken; see `journalctl -u {host_snapshots.UNIT}`"
