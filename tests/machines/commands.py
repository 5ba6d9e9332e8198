"""
Find the commands of `provision` and `federate` in the command lines that a group of tests has run.

Commands that a runbook, a guide or another command starts count too. A dry run does not.
"""

import inspect
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import click

from federation.cli import federate
from provisioner.cli import in_federation_group, provision

PROGRAMS = {"provision": provision, "provisioner": provision, "federate": federate, "federation": federate}
"""By the name of the script or the module."""
EXEMPT = {
    "provision certs schedule": "it installs a timer on the machine that runs the tests",
}


def used_commands(command_lines: Iterable[Sequence[str]]) -> list[str]:
    """A command that serves both clusters and federation hosts, such as `certs rotate`, counts for both."""
    used = {_implementation(command) for argv in command_lines if (command := _command_of(argv))}
    return [name for name, command in _all_commands() if _implementation(command) in used]


def unused_commands(command_lines: Iterable[Sequence[str]]) -> list[str]:
    used = used_commands(command_lines)
    return [name for name, _ in _all_commands() if name not in used and name.replace(" federation ", " ") not in EXEMPT]


def _all_commands() -> list[tuple[str, click.Command]]:
    return [leaf for program in (provision, federate) for leaf in _leaves(program, program.name)]


def _command_of(argv: Sequence[str]) -> click.Command | None:
    programs = [index for index, word in enumerate(argv) if Path(word).name in PROGRAMS]
    if not programs or {"--dry-run", "--help"} & set(argv):
        return None
    command = PROGRAMS[Path(argv[programs[0]]).name]
    words = list(argv[programs[0] + 1 :])
    for word in in_federation_group(words) if command is provision else words:
        if isinstance(command, click.Group) and word in command.commands:
            command = command.commands[word]
    return None if isinstance(command, click.Group) else command


def _leaves(command: click.Command, name: str) -> Iterator[tuple[str, click.Command]]:
    if not isinstance(command, click.Group):
        yield name, command
        return
    for word in sorted(command.commands):
        yield from _leaves(command.commands[word], f"{name} {word}")


def _implementation(command: click.Command) -> object:
    return inspect.unwrap(command.callback).__code__
