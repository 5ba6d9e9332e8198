"""Command lines import a command when it is called, and say of it what it says of itself."""

import subprocess
import sys

import click
import pytest
from click.testing import CliRunner

from cluster.cli_support.lazy_commands import LazyGroup
from federation.cli import federate
from provisioner.cli import provision

GROUPS = [federate, provision]


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: str(group.name))
def test_the_table_says_what_each_command_says_of_itself(group: LazyGroup) -> None:
    context = click.Context(group)
    for name, row in group.lazy.items():
        command = group.get_command(context, name)
        assert command is not None
        assert command.name == name
        assert " ".join((command.help or "").split()).startswith(row.help), name


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: str(group.name))
def test_help_names_every_command(group: LazyGroup) -> None:
    shown = CliRunner().invoke(group, ["--help"]).output
    assert all(f"  {name} " in shown for name in group.lazy)


def test_help_imports_no_command() -> None:
    asked = (
        "import sys; from click.testing import CliRunner; from federation.cli import federate; "
        "assert CliRunner().invoke(federate, ['--help']).exit_code == 0; "
        "print([name for name in sys.modules if name.startswith('federation.')])"
    )
    found = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True, check=True)
    assert found.stdout.strip() == "['federation.cli']"


def test_a_command_that_there_is_none_of_is_refused() -> None:
    refused = CliRunner().invoke(federate, ["marry"])
    assert refused.exit_code == 2
    assert "No such command 'marry'" in refused.output


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: str(group.name))
def test_a_group_can_be_asked_for_its_commands_as_any_other(group: LazyGroup) -> None:
    assert sorted(group.commands) == sorted(group.lazy)
    assert all(isinstance(command, click.Command) for command in group.commands.values())
