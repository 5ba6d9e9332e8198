"""`provision preflight`: check that hosts meet the requirements of a cluster. Read-only."""

from provisioner.phases.connect import connect_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.preflight.model import Result
from provisioner.preflight.run import preflight
from provisioner.run import Run


async def check_hosts(run: Run) -> list[Result]:
    """Return all findings, errors first. Raises for unreachable hosts before running any check."""
    with run.progress.phase("Connect"):
        await connect_hosts(run, run.spec.hosts, booting=False)
    with run.progress.phase("Check every host"):
        await gather_facts(run, run.spec.hosts)
        return await preflight(run)
