"""`federate grafana`."""

import asyncio
from pathlib import Path

import click

from cluster.cli_support.grafana.render import NEXT_STEP
from federation.cli.frame import JSON, print_json, reported
from federation.host.grafana import write_grafana_files
from federation.host.home import chosen


@click.command()
@click.argument("name", required=False)
@click.option("--output", type=click.Path(path_type=Path, file_okay=False), help="Folder (default: NAME-grafana here).")
@click.option(
    "--days", type=click.IntRange(1, 3650), default=365, show_default=True, help="How long its login is good."
)
@JSON
def grafana(name: str | None, output: Path | None, days: int, as_json: bool) -> None:
    """Write a data source and boards of all members for a Grafana of yours. Members need a Prometheus."""
    with reported(as_json):
        home = chosen(name)
        folder = output or Path(f"{home.name}-grafana")
        asyncio.run(write_grafana_files(home, folder, days))
        if as_json:
            print_json({"federation": home.name, "folder": str(folder), "days": days})
            return
        click.echo(NEXT_STEP.format(folder=folder))
