"""Collect the facts of hosts concurrently, and record which certificates each host serves."""

from collections.abc import Sequence

from inventory.model import HostSpec
from provisioner.bundle.versions import ReleaseVersions
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import HostFacts, read_facts
from provisioner.phases.connect import connect_hosts
from provisioner.phases.served_certificates import record_served_certificates
from provisioner.run import Run


async def gather_facts(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Fill `run.facts`."""

    async def read(host: HostSpec) -> HostFacts:
        return await read_facts(run.transport(host), host)

    gathered = await for_each(hosts, read)
    run.facts.update(gathered)
    for name, facts in gathered.items():
        record_served_certificates(run.home.pki, name, facts.certificates)


async def find_releases(run: Run) -> None:
    """Connect to all hosts and collect their facts."""
    await connect_hosts(run, run.spec.hosts, booting=False)
    await gather_facts(run, run.spec.hosts)


def releases_on_all_hosts(run: Run) -> dict[str, ReleaseVersions]:
    """Return the component versions of the releases that are unpacked on every host, by digest."""
    per_host = [run.facts_of(host).releases for host in run.spec.hosts]
    return {digest: versions for digest, versions in per_host[0].items() if all(digest in other for other in per_host)}
