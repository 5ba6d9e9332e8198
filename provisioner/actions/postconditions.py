"""Postconditions that several plans share. Each gathers the hosts' facts again."""

from collections.abc import Collection, Sequence

from inventory.model import HostSpec
from provisioner.phases.configure_hosts import hosts_with_files
from provisioner.phases.gather_facts import gather_facts
from provisioner.run import Run


async def have_release(run: Run, hosts: Sequence[HostSpec], release: str) -> bool:
    await gather_facts(run, hosts)
    return all(release in run.facts_of(host).releases for host in hosts)


async def have_files(run: Run, hosts: Sequence[HostSpec], release: str) -> bool:
    await gather_facts(run, hosts)
    return len(hosts_with_files(run, hosts, release)) == len(hosts)


async def are_stopped(run: Run, hosts: Sequence[HostSpec], units: Collection[str]) -> bool:
    await gather_facts(run, hosts)
    return all(run.facts_of(host).unit(unit).stopped for host in hosts for unit in units)


async def are_current(run: Run, host: HostSpec, units: Collection[str]) -> bool:
    """Return whether the units run with the files that are installed now."""
    await gather_facts(run, [host])
    return all(state.active and not state.stale for state in map(run.facts_of(host).unit, units))
