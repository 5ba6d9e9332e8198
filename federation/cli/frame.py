"""
Options, error handling and output formatting shared by all `federate` commands.

Exit codes: 0 success, 2 invalid input, 3 this host does not meet the requirements, 4 something is unreachable, 130
interrupted by Ctrl-C, 1 any other error.
"""

import asyncio
import contextlib
import datetime as dt
import functools
import json
import sys
from collections.abc import Callable, Iterator
from typing import Any

import click

from cluster.api.printers.ages import human_duration
from cluster.cli_support.operator_files import describe_local_error, is_output_closed
from cluster.machinery.timestamps import parse_time
from federation.errors import FederateError

JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON, for scripts.")
YES = click.option("--yes", "sure", is_flag=True, help="Skip the confirmation prompt.")


def check_federation(name: str | None) -> None:
    """Raise WrongInputError if the federation is too old for this `federate`."""
    from federation.host.versions import require_supported_federation  # imported late, so that --help stays fast

    asyncio.run(require_supported_federation(name))


def _with_federation(command: Callable[..., None]) -> Callable[..., None]:
    """Give a command the option --federation, and check that federation's version before the command runs."""

    @click.option("--federation", default=None, help="Federation name, if this host has more than one.")
    @functools.wraps(command)
    def checked(*arguments: Any, **options: Any) -> None:
        with report_errors(options.get("as_json", False)):
            check_federation(options["federation"])
        command(*arguments, **options)

    return checked


FEDERATION = _with_federation


def progress_printer(as_json: bool) -> Callable[[str], None]:
    return (lambda _: None) if as_json else (lambda line: click.echo(line, err=True))


def confirm(question: str) -> None:
    """Prompt for confirmation if the command runs in a terminal. Raises FederateError if the user declines."""
    if sys.stdin.isatty() and sys.stdout.isatty() and not click.confirm(question, err=True):
        raise FederateError(
            "nothing was changed", why="the prompt was declined", next_step="Use --yes to skip the prompt."
        )


@contextlib.contextmanager
def report_errors(as_json: bool) -> Iterator[None]:
    """Convert exceptions to error messages and exit codes."""
    code = 0
    try:
        yield
    except FederateError as error:
        code = error.exit_code
        if as_json:
            message = {"what": error.what, "why": error.why, "next_step": error.next_step}
            print_json({"event": "error", "exit_code": code, **message})
        else:
            click.echo(f"Error: {error}", err=True)
    except OSError as error:
        rejected = None if is_output_closed() else describe_local_error(error)
        if rejected is None:
            raise  # click exits silently when the output pipe is closed
        click.echo(f"Error: {FederateError(rejected.what, why=rejected.why, next_step=rejected.next_step)}", err=True)
        code = 1
    except (KeyboardInterrupt, asyncio.CancelledError):
        click.echo("Interrupted. Run the same command again to resume.", err=True)
        code = 130
    if code:
        raise click.exceptions.Exit(code)


def age(time: str, now: dt.datetime) -> str:
    """Format the interval between an RFC 3339 time and now like kubectl (`4m`, `3h12m`). Empty if `time` is empty."""
    return human_duration(abs((now - parse_time(time)).total_seconds())) if time else ""


def print_json(value: Any) -> None:
    click.echo(json.dumps(value))
