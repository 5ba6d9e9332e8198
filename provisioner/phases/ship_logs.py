"""Run log shippers on the nodes if the cluster has a log receiver. Otherwise stop them and delete their backlog."""

from pathlib import PurePosixPath

from cluster import settings
from inventory.model import HostSpec
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import LOG_SHIPPER_UNIT
from provisioner.operations.units import restart_units, start_units, stop_units
from provisioner.plan import units_to_restart, units_to_start, units_to_stop
from provisioner.run import Run

UNITS = (LOG_SHIPPER_UNIT,)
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


async def start_log_shippers(run: Run) -> None:
    """Start the required log shippers and stop the others."""

    async def one(host: HostSpec) -> None:
        facts, transport = run.facts_of(host), run.transport(host)
        if units_to_stop(host, facts, UNITS):
            run.progress.line(f"stop {LOG_SHIPPER_UNIT}", host.name)
            await transport.run(["sh", "-c", _END])
            await stop_units(transport, UNITS)
        elif units_to_restart(host, facts, UNITS):
            run.progress.line(f"restart {LOG_SHIPPER_UNIT}", host.name)
            await restart_units(transport, UNITS)
        elif units_to_start(host, facts, UNITS):
            await start_units(transport, UNITS)

    await for_each(run.spec.hosts, one)
