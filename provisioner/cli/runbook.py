"""The `provision runbook` commands: list, show and run."""

import sys
from pathlib import Path

import click

from provisioner.cli.frame import JSON, print_json, reported, run_to_end
from provisioner.errors import InventoryError
from provisioner.runbooks import library
from provisioner.runbooks.execute import execute_runbook


@click.group()
def runbook() -> None:
    """List, show and run troubleshooting runbooks."""


def _list_runbooks(as_json: bool) -> None:
    """List the name and title of every runbook."""
    names = library.runbook_names()
    width = max(map(len, names)) + 2
    for name in names:
        page = library.runbook(name)
        if as_json:
            print_json({"name": name, "title": page.title, "needs": page.needs})
        else:
            click.echo(f"{name:<{width}}{page.title}")


@runbook.command()
@click.argument("name", required=False)
@JSON
def show(name: str | None, as_json: bool) -> None:
    """Print a runbook, or without a name, list them all."""
    if name is None:
        _list_runbooks(as_json)
        return
    if as_json:
        raise click.UsageError("--json applies only to the list")
    with reported(False):
        click.echo(library.runbook(name).text, nl=False)


@runbook.command()
@click.argument("name")
@click.option(
    "--set", "settings", multiple=True, metavar="NAME=VALUE", help="Set a runbook variable, e.g. CLUSTER=dev."
)
@JSON
def run(name: str, settings: tuple[str, ...], as_json: bool) -> None:
    """Run a runbook's mitigation. Runs its probes, commands and gates, and rolls back if they fail."""
    with reported(as_json) as progress:
        page = library.runbook(name)
        variables = dict(_variable(setting) for setting in settings)
        run_to_end(execute_runbook(page, variables, progress, programs=_own_folder()))
        progress.end()
        if as_json:
            print_json({"event": "done", "runbook": name})
        else:
            click.echo(f"Runbook {name} completed.")


def _own_folder() -> str:
    """Return the directory of this `provision` executable, so that runbooks can call it even if it is not in PATH."""
    started = Path(sys.argv[0]).absolute()
    return str((Path(sys.executable) if started.name == "__main__.py" else started).parent)


def _variable(setting: str) -> tuple[str, str]:
    name, equals, value = setting.partition("=")
    if not equals or not name:
        raise InventoryError(
            f"invalid option --set {setting}", why="expected NAME=VALUE", next_step="For example: --set HOST=dev-3."
        )
    return name, value
