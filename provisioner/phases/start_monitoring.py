"""
Start the cluster's Prometheus and wait until it responds, or stop it if monitoring is disabled.

The node exporter starts and stops with the node services (join_nodes.py).
"""

from inventory.model import HostSpec
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import PROMETHEUS_UNIT
from provisioner.operations.api_probe import operator_tls
from provisioner.operations.prometheus_probe import readiness
from provisioner.phases.join_nodes import reconcile_units
from provisioner.plan import units_to_restart, units_to_start, units_to_stop
from provisioner.polling import still_pending
from provisioner.run import Run

READY_TIMEOUT = 60.0  # seconds; Prometheus loads its stored data first


def monitoring_differs(run: Run) -> bool:
    """Return whether `start_monitoring` would change anything."""
    return any(
        units_to_stop(host, run.facts_of(host), (PROMETHEUS_UNIT,))
        or units_to_start(host, run.facts_of(host), (PROMETHEUS_UNIT,))
        or units_to_restart(host, run.facts_of(host), (PROMETHEUS_UNIT,))
        for host in run.spec.hosts
    )


async def start_monitoring(run: Run) -> None:
    """Start, restart or stop Prometheus. Raises ProvisionError if it does not respond in time."""

    async def one(host: HostSpec) -> None:
        if await reconcile_units(run, host, (PROMETHEUS_UNIT,)):
            await _wait_ready(run, host)

    await for_each(run.spec.hosts, one)


async def _wait_ready(run: Run, host: HostSpec) -> None:
    tls = operator_tls(run.home.pki)
    if why := await still_pending(lambda: readiness(host.api_url, tls), READY_TIMEOUT, hosts=run.waited_on(host)):
        raise ProvisionError(
            f"Prometheus does not respond after {READY_TIMEOUT:g} s",
            why=why,
            next_step=f"Read `journalctl -u {PROMETHEUS_UNIT}` on the host, then run again.",
            host=host.name,
        )
