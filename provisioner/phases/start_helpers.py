"""Start the guards and timers that were stopped. Otherwise they start only with their service, or at boot."""

from inventory.model import HostSpec
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import read_facts
from provisioner.run import Run


async def start_helpers(run: Run) -> None:
    """Read the facts again, because the run may have removed a timer. Raises ProvisionError."""

    async def start(host: HostSpec) -> None:
        transport = run.transport(host)
        if units := (await read_facts(transport, host)).stopped_helpers:
            next_step = f"Read `journalctl -u {units[0]}` on the host, correct the cause, then run again."
            result = await transport.run(["systemctl", "start", *units])
            result.checked(f"cannot start {', '.join(units)}", next_step, host.name)

    await for_each(run.spec.hosts, start)
