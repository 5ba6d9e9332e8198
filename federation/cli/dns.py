"""`federate dns`: inspect the federation's DNS records."""

import asyncio
import dataclasses

import click

from federation.cli.frame import FEDERATION, JSON, print_json, report_errors
from federation.host import control_plane, home as homes
from federation.host.dns_plan import dns_plan as planned


@click.group()
def dns() -> None:
    """Inspect the federation's DNS records."""


@dns.command("plan")
@FEDERATION
@JSON
def dns_plan(federation: str | None, as_json: bool) -> None:
    """Show pending changes to the DNS zone and the reason for each. Changes nothing."""

    with report_errors(as_json):
        steps = asyncio.run(planned(homes.select_home(federation)))
        if as_json:
            print_json({"steps": [dataclasses.asdict(step) for step in steps]})
            return
        for step in steps:
            click.echo(f"{step.action:<8} {step.name}  {step.why}")
            for sign, lines in (("-", step.before), ("+", step.after)):
                for line in lines:
                    click.echo(f"         {sign} {line}")
        if not steps:
            click.echo("No changes: the zone is up to date.")


@dns.command("status")
@FEDERATION
@JSON
def dns_status(federation: str | None, as_json: bool) -> None:
    """List all DNS records with their targets and errors. Changes nothing."""

    with report_errors(as_json):
        records = asyncio.run(control_plane.dns_records(homes.select_home(federation)))
        if as_json:
            print_json({"records": records})
            return
        for record in records:
            targets = ", ".join(
                f"{t['value']} ({t['cluster']})" if "cluster" in t else t["value"] for t in record["targets"]
            )
            state = "; ".join([*(["stale: serving last known targets"] if record["stale"] else []), *record["faults"]])
            click.echo(f"{record['name']} {record['ttl']} {record['type']} {targets}{f'  [{state}]' if state else ''}")
        if not records:
            click.echo("No DNS records: no member cluster serves a Service yet.")
