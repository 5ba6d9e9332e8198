"""The `provision machines` commands, which power local machines off and on."""

import click

from provisioner.cli import lifecycle


@click.group()
def machines() -> None:
    """Power local machines off and on."""


@machines.command("kill")
@click.argument("name")
@click.argument("machine")
def kill(name: str, machine: str) -> None:
    """Power off a local machine immediately."""
    lifecycle.kill(name, machine)


@machines.command("start")
@click.argument("name")
@click.argument("machine")
def start(name: str, machine: str) -> None:
    """Start a local machine again, keeping its disks."""
    lifecycle.start(name, machine)
