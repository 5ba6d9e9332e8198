"""
Start the control plane and wait until every apiserver is ready.

Masters run the apiserver, controller manager and scheduler; federation hosts run the first two.
"""

from collections.abc import Sequence

from inventory.model import HostSpec
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import SERVING_UNITS
from provisioner.operations.api_probe import operator_tls, readiness, wait_ready
from provisioner.operations.units import restart_units, start_units
from provisioner.plan import units_to_restart, units_to_start
from provisioner.run import Run


async def start_control_plane(run: Run) -> None:
    """Start all control plane services. Restarts happen one master at a time, so that the API stays available."""
    tls = operator_tls(run.home.pki)
    masters = [host for host in run.spec.hosts if host.serves_api]

    async def start(host: HostSpec) -> None:
        stale = units_to_restart(host, run.facts_of(host), SERVING_UNITS)
        if stale and await readiness(host.api_url, tls):
            # It is not serving, and only the restart can fix that, so do not wait for its turn.
            await restart(host, stale)
        if units := units_to_start(host, run.facts_of(host), SERVING_UNITS):
            await start_units(run.transport(host), units)
        await wait_ready(host.api_url, tls, host.name, run.waited_on(host))

    async def restart(host: HostSpec, units: Sequence[str]) -> None:
        run.progress.line(f"restart {', '.join(units)}", host.name)
        restarted.add(host.name)
        await restart_units(run.transport(host), units)

    restarted: set[str] = set()
    await for_each(masters, start)
    for host in masters:
        stale = units_to_restart(host, run.facts_of(host), SERVING_UNITS)
        if stale and host.name not in restarted:
            await restart(host, stale)
            await wait_ready(host.api_url, tls, host.name, run.waited_on(host))
