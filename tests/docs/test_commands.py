"""Every `provision` and `federate` command in the documentation exists and has the options that it is shown with."""

import pathlib
import re
import shlex

import click
import pytest

from federation.cli import federate
from provisioner.cli import provision
from tests.docs.guides import Terminal, shell_blocks
from tests.docs.pages import each_page, prose

PROGRAMS = {"provision": provision, "federate": federate}
HIDDEN = {(name, word) for name, program in PROGRAMS.items() for word, row in program.lazy.items() if not row.section}


def commands(page: pathlib.Path) -> list[str]:
    """Return the commands in `sh` blocks, also those inside a list, and in inline code."""
    unindented = re.sub(r"^ +", "", page.read_text(), flags=re.M)
    blocks = [block for blocks in shell_blocks(unindented).values() for block in blocks]
    lines = [line for block in blocks for line in block.replace("\\\n", " ").splitlines()]
    return [
        line for line in [*lines, *re.findall(r"`([^`]+)`", prose(page))] if re.match("(provision|federate) ", line)
    ]


def unknown_words(line: str) -> list[str]:
    program, *words = shlex.split(line, comments=True)
    command: click.Command = PROGRAMS[program]
    while isinstance(command, click.Group) and words and words[0][0].islower():
        name = words.pop(0)
        if name not in command.commands or command.commands[name].hidden or (program, name) in HIDDEN:
            return [name]
        command = command.commands[name]
    options = {
        "--help",
        "--federation",
        *(option for parameter in command.params for option in (*parameter.opts, *parameter.secondary_opts)),
    }
    return [word for word in words if word.startswith("--") and word.partition("=")[0] not in options]


@pytest.mark.parametrize(
    ("line", "unknown"),
    [("provision etcd backup dev", ["backup"]), ("federate join a --pull --push=1", ["--push=1"])],
)
def test_unknown_commands_and_options_are_detected(line: str, unknown: list[str]) -> None:
    assert unknown_words(line) == unknown


@each_page
def test_commands_and_options_exist(page: pathlib.Path) -> None:
    assert [line for line in commands(page) if unknown_words(line)] == []


def test_a_terminal_keeps_variables_and_stops_at_the_first_failure(tmp_path: pathlib.Path) -> None:
    terminal = Terminal(tmp_path, {"HANSE_HOME": "/state"}, {r"\bdev\b": "story"})

    terminal.run("CONFIG=~/.hanse/clusters/dev\n")

    assert terminal.run("echo $CONFIG\n") == "/state/clusters/story\n"
    with pytest.raises(AssertionError, match="exited with code 1"):
        terminal.run("false\ntrue\n")
