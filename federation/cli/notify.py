"""`federate notify`: check that the receivers get messages."""

import asyncio

import click

from cluster.cli_support.notification_test import request_test, result_lines
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.cli.frame import FEDERATION, JSON, print_json, report_errors
from federation.errors import FederateError
from federation.host import control_plane, home as homes


@click.group()
def notify() -> None:
    """Test the receivers of the federation's notifications."""


@notify.command()
@FEDERATION
@JSON
def test(federation: str | None, as_json: bool) -> None:
    """Make the federation send a test message to each receiver. Exits with 1 if one does not accept it."""
    with report_errors(as_json):
        errors = asyncio.run(_request(homes.select_home(federation)))
        if as_json:
            print_json({"receivers": [{"name": name, "error": error} for name, error in errors.items()]})
        else:
            click.echo("\n".join(result_lines(errors)))
        if any(errors.values()):
            raise click.exceptions.Exit(1)


async def _request(home: homes.Home) -> dict[str, str]:
    config = home.require()
    try:
        async with control_plane.client(home) as api:
            return await request_test(api, SYSTEM_NAMESPACE, FederateError)
    except (ApiError, TimeoutError) as error:
        raise control_plane.unreachable_error(home, config, error) from error
