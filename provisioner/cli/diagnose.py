"""The `provision diagnose` command."""

from pathlib import Path

import click

from provisioner.actions.cluster.diagnose import diagnose as collect
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, working_on
from provisioner.cli.report import report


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
@click.pass_context
def diagnose(context: click.Context, name: str, output: Path | None, runs: int | None, as_json: bool) -> None:
    """
    Collect logs, status and objects into a support bundle, with secrets redacted.

    Read-only. Lists anything that could not be collected.
    """
    if runs:
        context.invoke(report, name=name, output=output, count=runs, as_json=as_json)
        return
    with working_on(name, as_json, changes=False) as work:
        target = output or Path(f"{name}-diagnosis.tar.gz")
        run = work.run()
        missing = work.finish(run, collect(run, target))
        work.progress.end()
        for item in () if as_json else missing:
            click.echo(f"Not collected: {item}", err=True)
        work.print_result(
            f"Wrote the support bundle of {name} to {target}", cluster=name, file=str(target), missing=missing
        )
