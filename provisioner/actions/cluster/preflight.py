"""`provision preflight`: check that hosts meet the requirements of a cluster. Read-only."""

from inventory.model import HostSpec
from provisioner.execution.fan_out import for_each
from provisioner.facts.ownership import ForeignHostError, require_own_host
from provisioner.phases.connect import connect_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.preflight.model import Result, Severity
from provisioner.preflight.run import preflight
from provisioner.run import Run


async def check_hosts(run: Run) -> list[Result]:
    """Return all findings, errors first. Raises for unreachable hosts before any check runs."""

    async def check_identity(host: HostSpec) -> list[Result]:
        try:
            await require_own_host(run.transport(host), run.home, run.skipped_checks)
        except ForeignHostError as error:
            if error.check_id == ForeignHostError.check_id:  # the remains.* checks report other installers
                return [
                    Result(error.check_id, Severity.ERROR, host.name, f"{error.what}: {error.why}", error.next_step)
                ]
        return []

    with run.progress.phase("Connect"):
        await connect_hosts(run, run.spec.hosts, booting=False, foreign_too=True)
    with run.progress.phase("Check the hosts"):
        foreign = await for_each(run.spec.hosts, check_identity)
        await gather_facts(run, run.spec.hosts)
        return [*(result for results in foreign.values() for result in results), *await preflight(run)]
