"""The command lists in `--help` are not truncated on an 80-column terminal."""

from collections.abc import Iterator

import click
import pytest
from click.testing import CliRunner

from federation.cli import federate
from provisioner.cli import provision


def groups(command: click.Command, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    if isinstance(command, click.Group):
        yield path
        for name, inner in command.commands.items():
            yield from groups(inner, (*path, name))


@pytest.mark.parametrize("program", [provision, federate], ids=["provision", "federate"])
def test_command_summaries_are_not_truncated(program: click.Group) -> None:
    for path in groups(program):
        text = CliRunner().invoke(program, [*path, "--help"], terminal_width=80).output
        listed = text.partition("Show this message and exit.")[2].strip()
        assert listed
        assert "..." not in listed, listed
