"""Check that a release has the log shipper, and clean up after it. join_nodes.py starts and stops it."""

from pathlib import PurePosixPath

from cluster import settings
from inventory.model import HostSpec
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import LOG_SHIPPER_UNIT
from provisioner.run import Run
from provisioner.transports.base import Transport

HELD = settings.POD_LOG_DIR / ".log-shipper"
"""Links to unsent logs, which would fill the disk without a shipper."""
_END = f"systemctl stop {LOG_SHIPPER_UNIT}.service; rm -rf {HELD} {settings.LOG_SHIPPER_DIR}"
"""A single command, so that the cleanup always completes: a stopped shipper is not checked again."""


async def require_log_shipper(run: Run, release: str) -> None:
    """
    Raise ProvisionError if log shipping is being enabled and the hosts' release has no log shipper.

    A cluster that rolled back to such a release can still be repaired; its unit waits for the next upgrade.
    """
    program = PurePosixPath("/opt/hanse/releases", release, "bin", LOG_SHIPPER_UNIT)
    unit = f"/etc/systemd/system/{LOG_SHIPPER_UNIT}.service"

    async def one(host: HostSpec) -> None:
        if not host.ships_logs or release not in run.facts_of(host).releases:
            return
        if (await run.transport(host).run(["test", "-e", str(program), "-o", "-e", unit])).exit_code != 0:
            raise ProvisionError(
                f"release {release} does not support log shipping",
                why="it predates the log shipper",
                next_step=f"Run `{run.home.command('upgrade')}` first, or remove the log receiver.",
                host=host.name,
            )

    await for_each(run.spec.hosts, one)


async def drop_backlog(transport: Transport) -> None:
    """Stop the host's log shipper and delete what it has not sent."""
    await transport.run(["sh", "-c", _END])
