"""The operation record has the command line that resumes a run."""

import shlex

import click
import pytest

from provisioner.cli import provision
from provisioner.invocation import typed_command


def typed_again(command: str) -> str:
    """Return the command line that is recorded while this command runs."""
    words, context = shlex.split(command), None
    inner: click.Command = provision
    while isinstance(inner, click.Group):
        context = click.Context(inner, parent=context, info_name=words.pop(0))
        inner = inner.commands[words[0]]
    context = inner.make_context(words[0], words[1:], parent=context)
    with context:
        return typed_command()


@pytest.mark.parametrize(
    ("command", "again"),
    [
        ("provision nodes remove ops ops-4 ops-5", "provision nodes remove ops ops-4 ops-5"),
        ("provision os-update --no-reboot --batch 50 ops", "provision os-update ops --no-reboot --batch=50"),
        ("provision cluster ops --skip-check a --skip-check b", "provision cluster ops --skip-check=a --skip-check=b"),
        ("provision nodes add --inventory 'my hosts.yaml' ops", "provision nodes add ops '--inventory=my hosts.yaml'"),
        ("provision os-update", "provision os-update"),
        # Per-run options are omitted.
        ("provision etcd repair ops --plan 0123456789ab --json", "provision etcd repair ops"),
        ("provision destroy ops --yes --forget-unreachable", "provision destroy ops --forget-unreachable"),
    ],
)
def test_command_is_recorded_in_resumable_form(command: str, again: str) -> None:
    assert typed_again(command) == again


def test_nothing_is_recorded_outside_a_command() -> None:
    assert typed_command() == ""


def test_nothing_is_recorded_for_a_command_that_another_one_invokes() -> None:
    with click.Context(click.Command("outer")) as context:
        assert context.invoke(click.Command("inner", callback=typed_command)) == ""
