"""`federate grafana`."""

import asyncio
from pathlib import Path

import click

from cluster.cli_support.grafana.render import NEXT_STEP
from federation.cli.frame import JSON, print_json, report_errors
from federation.host.grafana import write_grafana_files
from federation.host.home import select_home


@click.command()
@click.argument("name", required=False)
@click.option(
    "--output", type=click.Path(path_type=Path, file_okay=False), help="Output directory (default ./NAME-grafana)."
)
@click.option("--days", type=click.IntRange(1, 3650), default=365, show_default=True, help="Token lifetime in days.")
@JSON
def grafana(name: str | None, output: Path | None, days: int, as_json: bool) -> None:
    """Write a Grafana data source and dashboards for all member clusters. Each member needs Prometheus."""
    with report_errors(as_json):
        home = select_home(name)
        folder = output or Path(f"{home.name}-grafana")
        asyncio.run(write_grafana_files(home, folder, days))
        if as_json:
            print_json({"federation": home.name, "folder": str(folder), "days": days})
            return
        click.echo(NEXT_STEP.format(folder=folder))
