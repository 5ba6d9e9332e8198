"""`provision federation stop`: stop the services, keeping their files and data."""

from inventory.model import HostSpec
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import units_of
from provisioner.machines.base import MachineState
from provisioner.operations.units import stop_units
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.run import Run


async def stop_services(run: Run) -> list[str]:
    """
    Stop the services and return `host: unit` for each that was running. Powered-off machines are skipped.

    The caller holds the lock. Raises HostUnreachableError before stopping anything, to avoid a partially stopped
    quorum.
    """
    machines = run.provider.observe(run.spec.hosts)
    hosts = [host for host in run.spec.hosts if machines[host.name] is MachineState.RUNNING]
    with run.progress.phase("Stop the services"):
        await connect_hosts(run, hosts, booting=False)
        async with locked_hosts(run, hosts, any_clock=True):
            await gather_facts(run, hosts)

            async def stop(host: HostSpec) -> list[str]:
                running = [unit for unit in reversed(units_of(host)) if not run.facts_of(host).unit(unit).stopped]
                if running:
                    await stop_units(run.transport(host), running)
                return [f"{host.name}: {unit}" for unit in running]

            stopped = await for_each(hosts, stop)
    return [text for texts in stopped.values() for text in texts]
