"""The output of `provision verify --cis`."""

from collections import Counter

import click

from provisioner.actions.cis.evidence import Status
from provisioner.actions.cis.inspect_cluster import check_cis
from provisioner.cli.frame import CommandContext, print_json


def report_cis(work: CommandContext) -> None:
    """Print each item of the benchmark, and exit with 1 if any fails."""
    run = work.run()
    results = work.finish(run, check_cis(run))
    work.progress.end()
    counts = Counter(result.status for result in results)
    if work.as_json:
        listed = [
            {"id": item.number, "title": item.title, "status": status, "detail": detail, "failed_hosts": list(hosts)}
            for item, status, detail, hosts in results
        ]
        print_json({"event": "cis", "benchmark": "1.12", "items": listed})
    else:
        for item, status, detail, hosts in results:
            on_hosts = f" (on {', '.join(hosts)})" if hosts else ""
            click.echo(f"{status.upper():<4}  {item.number:<6}  {item.title}: {detail}{on_hosts}")
        click.echo(
            f"CIS Kubernetes Benchmark 1.12, {len(results)} items: {counts[Status.PASS]} pass, "
            f"{counts[Status.NOT_APPLICABLE]} do not apply, {counts[Status.FAIL]} fail"
        )
    if counts[Status.FAIL]:
        raise click.exceptions.Exit(1)
