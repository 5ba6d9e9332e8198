"""`federate token`: manage bootstrap tokens for the agents of pull-mode members."""

import asyncio
import dataclasses
import datetime as dt

import click

from cluster.clock import utc_now
from cluster.machinery.timestamps import parse_time
from cluster.wording import format_columns
from federation.cli.frame import FEDERATION, JSON, age, print_json, report_errors
from federation.host import home as homes, members, tokens


@click.group()
def token() -> None:
    """Manage bootstrap tokens for pull-mode agents. Each is valid for one cluster. Secrets are never printed."""


@token.command("list")
@FEDERATION
@JSON
def list_tokens(federation: str | None, as_json: bool) -> None:
    """List bootstrap tokens with their cluster, expiry and last use."""

    with report_errors(as_json):
        listed = asyncio.run(tokens.tokens(homes.select_home(federation)))
        if as_json:
            print_json({"tokens": [dataclasses.asdict(join_token) for join_token in listed]})
            return
        now = utc_now()
        rows = [
            (join_token.id, join_token.cluster, join_token.state, *_times(join_token, now)) for join_token in listed
        ]
        for line in format_columns([("ID", "CLUSTER", "STATE", "EXPIRES", "USED"), *rows]) if rows else ("No tokens.",):
            click.echo(line)


def _times(join_token: tokens.Token, now: dt.datetime) -> tuple[str, str]:
    """Format the token's expiry and last use."""
    end = age(join_token.expires, now)
    ends = f"{end} ago" if end and parse_time(join_token.expires) <= now else f"in {end}" if end else "unknown"
    return ends, f"{age(join_token.used, now)} ago" if join_token.used else "never"


@token.command()
@click.argument("cluster")
@click.option("--hours", type=click.IntRange(1, 720), default=24, show_default=True, help="Token lifetime in hours.")
@FEDERATION
@JSON
def create(cluster: str, hours: int, federation: str | None, as_json: bool) -> None:
    """Write a new bootstrap token for an agent to a private file."""

    async def make() -> members.InviteResult:
        home = homes.select_home(federation)
        await tokens.require_pull(home, cluster)
        return await members.invite(home, cluster, None, None, "", lifetime=dt.timedelta(hours=hours))

    with report_errors(as_json):
        created = asyncio.run(make())
        if as_json:
            print_json({"cluster": cluster, "tokenFile": str(created.token), "arguments": created.arguments})
            return
        click.echo(f"Wrote a bootstrap token for cluster {cluster}, valid for {hours} h, to {created.token}")


@token.command()
@click.argument("which", metavar="ID|CLUSTER")
@FEDERATION
@JSON
def revoke(which: str, federation: str | None, as_json: bool) -> None:
    """
    Revoke one token, or all tokens of a cluster.

    An agent that already has a certificate keeps its access; use `federate leave` to remove it.
    """

    with report_errors(as_json):
        ended = asyncio.run(tokens.revoke(homes.select_home(federation), which))
        if as_json:
            print_json({"revoked": ended})
            return
        for token_id in ended:
            click.echo(f"Token {token_id} was revoked.")
