"""Start a federation's name servers and virtual IP holders, and restart them one host at a time."""

from inventory.model import HostSpec
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import FEDERATION_LATE_UNITS
from provisioner.operations.units import restart_units, start_units, stop_units
from provisioner.plan import units_to_restart, units_to_start, units_to_stop
from provisioner.run import Run


async def start_name_servers(run: Run) -> None:
    """Start the services and wait until they are ready. Only one restarts at a time, so the zone stays available."""

    async def start(host: HostSpec) -> None:
        # an external provider now serves the zone
        if unwanted := units_to_stop(host, run.facts_of(host), FEDERATION_LATE_UNITS):
            await stop_units(run.transport(host), unwanted)
        if idle := units_to_start(host, run.facts_of(host), FEDERATION_LATE_UNITS):
            await start_units(run.transport(host), idle)

    await for_each(run.spec.hosts, start)
    for host in run.spec.hosts:
        if stale := units_to_restart(host, run.facts_of(host), FEDERATION_LATE_UNITS):
            run.progress.line(f"restart {', '.join(stale)}", host.name)
            await restart_units(run.transport(host), stale)
