"""The `provision schema` command."""

import json

import click

from inventory.json_schema import inventory_schema


@click.command()
def schema() -> None:
    """Print the JSON Schema of an inventory file."""
    click.echo(json.dumps(inventory_schema(), indent=2))
