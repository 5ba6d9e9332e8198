"""The `provision report` command."""

from pathlib import Path

import click

from cluster.process.atomic_file import write_atomically
from cluster.wording import pluralize
from provisioner.cli.frame import JSON, working_on
from provisioner.errors import ProvisionError
from provisioner.execution.ledger import read_entries
from provisioner.report.page import render
from provisioner.report.runs import runs_in


@click.command()
@click.argument("name", default="dev")
@click.option("--output", type=click.Path(path_type=Path), help="Output file (default: ./NAME-report.html).")
@click.option(
    "--runs", "count", type=click.IntRange(1), default=20, show_default=True, help="Number of recent runs to include."
)
@JSON
def report(name: str, output: Path | None, count: int, as_json: bool) -> None:
    """Write an HTML report of recent runs, per host. Redacts secrets and contacts no host."""
    with working_on(name, as_json, changes=False) as work:
        target = output or Path(f"{name}-report.html")
        runs = runs_in(read_entries(work.home.ledger))[-count:]
        try:
            write_atomically(target, render(name, runs).encode(), mode=0o644)
        except OSError as error:
            raise ProvisionError(
                f"cannot write {target}", why=str(error), next_step="Specify another path with --output."
            ) from error
        work.print_result(
            f"{pluralize(len(runs), 'run')} of {name}: {target}", cluster=name, file=str(target), runs=len(runs)
        )
