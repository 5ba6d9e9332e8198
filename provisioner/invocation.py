"""Reconstruct the current command line, so that the operator can repeat it to resume."""

import shlex
from collections.abc import Iterator

import click
from click.core import ParameterSource

_PER_RUN_PARAMETERS = frozenset({"as_json", "digest", "dry_run", "sure"})
"""Parameters that apply to a single run (output format, plan, confirmation) and are not repeated."""


def typed_command() -> str:
    """Return the command line, e.g. `provision nodes remove ops ops-4`, or "" if no user has typed this command."""
    context = click.get_current_context(silent=True)
    if context is None or (context.parent and not isinstance(context.parent.command, click.Group)):
        return ""
    values = [
        (parameter, context.params.get(parameter.name or ""))
        for parameter in context.command.params
        if parameter.name not in _PER_RUN_PARAMETERS
        and context.get_parameter_source(parameter.name or "") is ParameterSource.COMMANDLINE
    ]
    arguments = [
        str(item) for parameter, value in values if isinstance(parameter, click.Argument) for item in _as_tuple(value)
    ]
    options = [
        word
        for parameter, value in values
        if isinstance(parameter, click.Option)
        for word in _format_option(parameter, value)
    ]
    program, is_federation, verb = context.command_path.partition(" federation ")
    path = f"{program} {'cluster' if verb == 'init' else verb} --federation" if is_federation else program
    if is_federation and not arguments:
        arguments = [context.params["name"]]
    return " ".join([path, *map(shlex.quote, [*arguments, *options])])


def typed_inventory() -> str:
    """Return the path that the current command has got with --inventory, or ""."""
    context = click.get_current_context(silent=True)
    return str((context and context.params.get("inventory")) or "")


def _as_tuple(value: object) -> tuple[object, ...]:
    return value if isinstance(value, tuple) else (value,)


def _format_option(option: click.Option, value: object) -> Iterator[str]:
    if option.is_flag:
        names = option.opts if value else option.secondary_opts
        yield from names[-1:]
        return
    for item in _as_tuple(value):
        yield f"{option.opts[-1]}={item}"
