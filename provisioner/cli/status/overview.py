"""`provision status --all`. A cluster that cannot be read is a result, and does not hide the others."""

import asyncio
import dataclasses

import click

from inventory.errors import InvalidInventoryError
from provisioner.actions.status.advice import Advice
from provisioner.actions.status.federations import federation_names, read_federation
from provisioner.actions.status.model import ClusterStatus
from provisioner.actions.status.overview import Health, Summary, exit_code, overview_lines, summarize
from provisioner.actions.status.read import read_status
from provisioner.actions.team_state import refresh_state
from provisioner.bundle.build import builds_of_release
from provisioner.cli.frame import (
    ConnectionOptions,
    connected,
    new_run,
    print_json,
    read_cluster,
    renew_due_kubeconfig,
    reported,
    run_to_end,
)
from provisioner.errors import ProvisionError
from provisioner.progress import Progress
from provisioner.run import Run
from provisioner.state import CLUSTER, FEDERATION, ClusterHome, cluster_names, hanse_home

CONCURRENCY = 4
"""Clusters at a time. Each logs in to all its hosts concurrently."""
_UNREADABLE = (ProvisionError, InvalidInventoryError, OSError)


def show_overview(connection: ConnectionOptions, *, as_json: bool) -> None:
    with reported(as_json) as progress:
        root = hanse_home()
        homes = [
            ClusterHome(root, name, kind=kind) for kind in (CLUSTER, FEDERATION) for name in cluster_names(root, kind)
        ]
        runs = [_prepare(home, progress, connection) for home in homes]
        summaries = run_to_end(_read_all(runs, federation_names(root)))
        progress.end()
    if as_json:
        for summary in summaries:
            print_json({"event": "status", **dataclasses.asdict(summary)})
    else:
        click.echo("\n".join(overview_lines(summaries)))
    raise click.exceptions.Exit(exit_code(summaries))


def _prepare(home: ClusterHome, progress: Progress, connection: ConnectionOptions) -> Run | Summary:
    try:
        refresh_state(home, progress)
        renew_due_kubeconfig(home, progress, connection)
        return new_run(home, read_cluster(home), progress, connection)
    except _UNREADABLE as error:
        return _unreadable(home, error)


def _unreadable(home: ClusterHome, error: Exception) -> Summary:
    return Summary(
        home.kind, home.name, Health.UNKNOWN, (Advice(home.command("status"), " ".join(str(error).split())),)
    )


def _installed_release(run: Run, status: ClusterStatus) -> str:
    """Return the release of the hosts if the installed Hanse builds it, or else ""."""
    running = sorted({host.release for host in status.hosts} - {""})
    return next((digest for digest in running if builds_of_release(run.home.cache, run.builds, digest)), "")


async def _read_all(runs: list[Run | Summary], federations: list[str]) -> list[Summary]:
    turns = asyncio.Semaphore(CONCURRENCY)

    async def of_hosts(run: Run | Summary) -> Summary:
        if isinstance(run, Summary):
            return run
        try:
            async with turns:
                status = await connected(run, read_status(run))
            return summarize(status, await asyncio.to_thread(_installed_release, run, status))
        except _UNREADABLE as error:
            return _unreadable(run.home, error)

    async def add_members(name: str) -> None:
        hosts = summaries.get((FEDERATION, name), Summary(FEDERATION, name, Health.HEALTHY, ()))
        if hosts.health in (Health.HEALTHY, Health.UNHEALTHY):
            async with turns:
                members = await asyncio.to_thread(read_federation, name)
            health = members.health if hosts.health is Health.HEALTHY else hosts.health
            summaries[FEDERATION, name] = Summary(FEDERATION, name, health, (*hosts.advice, *members.advice))

    summaries = {(summary.kind, summary.name): summary for summary in await asyncio.gather(*map(of_hosts, runs))}
    await asyncio.gather(*map(add_members, federations))
    return [summaries[key] for key in sorted(summaries)]
