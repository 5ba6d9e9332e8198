"""The `provision grafana` command."""

from pathlib import Path

import click

from cluster.cli_support.grafana.render import NEXT_STEP
from provisioner.actions.cluster.grafana import write_grafana_files
from provisioner.cli.frame import JSON, run_to_end, working_on


@click.command()
@click.argument("name", default="dev")
@click.option(
    "--output", type=click.Path(path_type=Path, file_okay=False), help="Output directory (default: ./NAME-grafana)."
)
@click.option(
    "--days", type=click.IntRange(1, 3650), default=365, show_default=True, help="Lifetime of Grafana's credentials."
)
@JSON
def grafana(name: str, output: Path | None, days: int, as_json: bool) -> None:
    """Write a data source and dashboards for your own Grafana. Requires a cluster with `--monitoring`."""
    with working_on(name, as_json, changes=False) as work:
        folder = output or Path(f"{name}-grafana")
        run_to_end(write_grafana_files(work.run(), folder, days))
        work.print_result(NEXT_STEP.format(folder=folder), folder=str(folder), days=days)
