"""The `provision diagnose` command."""

from pathlib import Path

import click

from cluster.process.atomic_file import write_atomically
from cluster.wording import pluralize
from provisioner.actions.cluster.diagnose import diagnose as collect
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, CommandContext, working_on
from provisioner.errors import ProvisionError
from provisioner.execution.ledger import read_entries
from provisioner.report.page import render
from provisioner.report.runs import runs_in


@click.command()
@click.argument("name", default="dev")
@click.option("--output", type=click.Path(path_type=Path), help="Output file (default: ./NAME-diagnosis.tar.gz).")
@click.option(
    "--runs",
    type=click.IntRange(1),
    help="Instead, write an HTML report of this many recent runs to ./NAME-report.html, and contact no host.",
)
@JSON
@ASK_BECOME_PASS
def diagnose(name: str, output: Path | None, runs: int | None, as_json: bool) -> None:
    """
    Collect logs, status and objects into a support bundle, with secrets redacted.

    Read-only. Lists anything that could not be collected.
    """
    with working_on(name, as_json, changes=False) as work:
        if runs:
            _report_runs(work, output or Path(f"{name}-report.html"), runs)
            return
        target = output or Path(f"{name}-diagnosis.tar.gz")
        run = work.run()
        missing = work.finish(run, collect(run, target))
        work.progress.end()
        for item in () if as_json else missing:
            click.echo(f"Not collected: {item}", err=True)
        work.print_result(
            f"Wrote the support bundle of {name} to {target}", cluster=name, file=str(target), missing=missing
        )


def _report_runs(work: CommandContext, target: Path, count: int) -> None:
    name, runs = work.home.name, runs_in(read_entries(work.home.ledger))[-count:]
    try:
        write_atomically(target, render(name, runs).encode(), mode=0o644)
    except OSError as error:
        raise ProvisionError(
            f"cannot write {target}", why=str(error), next_step="Specify another path with --output."
        ) from error
    work.print_result(f"{pluralize(len(runs), 'run')} of {name}: {target}", file=str(target), runs=len(runs))
