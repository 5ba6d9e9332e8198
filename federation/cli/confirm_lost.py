"""`federate confirm-lost`: release the failover of members that were lost together."""

import asyncio

import click

from federation.cli.frame import FEDERATION, JSON, print_json, report_errors
from federation.host import cordon, home as homes


@click.command("confirm-lost")
@click.argument("clusters", nargs=-1, required=True)
@FEDERATION
@JSON
def confirm_lost(clusters: tuple[str, ...], federation: str | None, as_json: bool) -> None:
    """
    Confirm that unreachable members are down, so that they fail over.

    A federation that loses several members together may be cut off itself, and then moves nothing. Neither does it give
    up a member at whose address a server answers with another certificate. Check first that the members no longer serve
    clients. The confirmation ends when a member responds again.
    """

    with report_errors(as_json):
        asyncio.run(cordon.confirm_lost(homes.select_home(federation), clusters))
        if as_json:
            print_json({"confirmed": list(clusters)})
            return
        click.echo(f"The loss of {', '.join(clusters)} is confirmed. Follow the failover with `federate status`.")
