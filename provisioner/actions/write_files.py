"""
Install files on hosts using the release that each host and its etcd member already run, so that no upgrade happens as a
side effect.
"""

import dataclasses
from collections.abc import Sequence
from itertools import groupby

from inventory.model import HostSpec, Role
from provisioner.execution.execute import Step
from provisioner.phases.configure_hosts import configure_hosts, hosts_with_files, read_recorded, write_recorded
from provisioner.phases.gather_facts import gather_facts
from provisioner.run import Run
from provisioner.state import ClusterHome

_MISSED = ("", "")
"""Takes the place of a host's hashes until its files are installed again."""


async def write_files(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Install the files. The hosts' facts must already be gathered. Raises ProvisionError."""
    for release, batch in group_by_release(run, hosts):
        await configure_hosts(with_etcd_as_it_runs(run), release, batch)


def are_written(run: Run, hosts: Sequence[HostSpec]) -> bool:
    """Return whether the facts show that all hosts have the desired files."""
    batches, pinned = group_by_release(run, hosts), with_etcd_as_it_runs(run)
    return all(len(hosts_with_files(pinned, batch, release)) == len(batch) for release, batch in batches)


def files_step(run: Run, hosts: Sequence[HostSpec]) -> Step:
    async def done() -> bool:
        await gather_facts(run, hosts)
        return are_written(run, hosts)

    return Step(lambda: write_files(run, hosts), done)


def record_missed_change(home: ClusterHome, hosts: Sequence[HostSpec]) -> None:
    """Record that a command continued without these hosts, so that `provision status` reports them."""
    if hosts:
        write_recorded(home, read_recorded(home) | {host.name: _MISSED for host in hosts})


def hosts_that_missed_a_change(home: ClusterHome) -> set[str]:
    return {name for name, hashes in read_recorded(home).items() if hashes == _MISSED}


def with_etcd_as_it_runs(run: Run) -> Run:
    """Return the run with each etcd member pinned to the release it currently runs."""
    members = run.spec.with_role(Role.ETCD)
    running = {host.name: run.facts_of(host).etcd_release for host in members}
    return dataclasses.replace(run, etcd_releases={name: release for name, release in running.items() if release})


def group_by_release(run: Run, hosts: Sequence[HostSpec]) -> list[tuple[str, list[HostSpec]]]:
    """Return each release that these hosts run, with its hosts."""

    def release(host: HostSpec) -> str:
        return run.facts_of(host).release

    return [(digest, list(batch)) for digest, batch in groupby(sorted(hosts, key=release), key=release)]
