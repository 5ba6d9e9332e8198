"""
What every command of `federate` has in common: its options, and how its end is reported.

Exit codes: 0 done, 2 what was asked for is wrong, 3 this host is unfit, 4 something cannot be reached, 1 anything
else; 130 after Ctrl-C.
"""

import asyncio
import contextlib
import datetime as dt
import json
from collections.abc import Iterator, Sequence
from typing import Any

import click

from cluster.api.printers.ages import human_duration
from cluster.cli_support.operator_files import is_output_closed, refusal
from cluster.machinery.timestamps import parse_time
from federation.errors import FederateError

JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON, for scripts.")
FEDERATION = click.option("--federation", default=None, help="Which federation, when this host has several.")


@contextlib.contextmanager
def reported(as_json: bool) -> Iterator[None]:
    """Errors turned into words and exit codes."""
    code = 0
    try:
        yield
    except FederateError as error:
        code = error.exit_code
        if as_json:
            said = {"what": error.what, "why": error.why, "next_step": error.next_step}
            print_json({"event": "error", "exit_code": code, **said})
        else:
            click.echo(f"Error: {error}", err=True)
    except OSError as error:
        refused = None if is_output_closed() else refusal(error)
        if refused is None:
            raise  # click ends without a word where nobody reads its output any more
        click.echo(f"Error: {FederateError(refused.what, why=refused.why, next_step=refused.next_step)}", err=True)
        code = 1
    except (KeyboardInterrupt, asyncio.CancelledError):
        click.echo("Stopped. The same command goes on where it was.", err=True)
        code = 130
    if code:
        raise click.exceptions.Exit(code)


def age(time: str, now: dt.datetime) -> str:
    """Between an RFC 3339 time and now, as kubectl writes it: `4m`, `3h12m`; empty where there is no time."""
    return human_duration(abs((now - parse_time(time)).total_seconds())) if time else ""


def print_json(value: Any) -> None:
    click.echo(json.dumps(value))


def aligned(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Rows as lines whose columns stand below each other; what would move the cursor is shown as its code."""
    shown = [["".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in cell) for cell in row] for row in rows]
    widths = [max(len(row[at]) for row in shown) for at in range(len(shown[0]))]
    for row in shown:
        yield "   ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
