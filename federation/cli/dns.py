"""`federate dns`: inspect the federation's DNS records and delegate its zone."""

import asyncio
import dataclasses
from pathlib import Path
from typing import Any

import click

from cluster.cli_support.options import dns_provider_options
from federation.cli.frame import FEDERATION, JSON, print_json, report_errors
from federation.dns.edits import is_within, values_of
from federation.dns.providers.choose import EMBEDDED, PROVIDERS, ProviderOptions
from federation.host import control_plane, home as homes
from federation.host.dns_delegation import delegate
from federation.host.dns_plan import dns_plan as planned


@click.group()
def dns() -> None:
    """Inspect the federation's DNS records and delegate its zone."""


def _print_pending(federation: str | None, as_json: bool) -> None:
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
@click.argument("name", required=False)
@click.option("--pending", is_flag=True, help="Show the pending changes to the zone, and the reason for each, instead.")
@FEDERATION
@JSON
def dns_status(name: str | None, pending: bool, federation: str | None, as_json: bool) -> None:
    """
    List the DNS records with their targets and errors. Changes nothing.

    Also says why a cluster is missing from a name. NAME selects one DNS name.
    """
    if pending and name:
        raise click.UsageError("--pending takes no NAME")
    if pending:
        _print_pending(federation, as_json)
        return
    with report_errors(as_json):
        home = homes.select_home(federation)
        records, problems = asyncio.run(control_plane.dns_status(home))
        if name:
            name = name.rstrip(".").lower()
            records = [record for record in records if record["name"] == name]
            problems = [problem for problem in problems if problem.name == name]
        if as_json:
            print_json({"records": records, "clusterProblems": [problem._asdict() for problem in problems]})
            return
        for record in records:
            targets = ", ".join(
                f"{t['value']} ({t['cluster']})" if "cluster" in t else t["value"] for t in record["targets"]
            )
            state = "; ".join([*(["stale: serving last known targets"] if record["stale"] else []), *record["faults"]])
            click.echo(f"{record['name']} {record['ttl']} {record['type']} {targets}{f'  [{state}]' if state else ''}")
        if not records:
            click.echo(
                f"No DNS records for {name}." if name else "No DNS records: no member cluster serves a Service yet."
            )
        if name and not is_within(name, zone := home.require().dns_zone):
            click.echo(f"The name is not in the federation's zone, {zone}.")
        for problem in problems:
            click.echo(f"{problem}.", err=not name)  # scripts search the list of records for the name of a cluster


@dns.command("delegate")
@click.option(
    "--dns-provider",
    required=True,
    type=click.Choice([kind for kind in PROVIDERS if kind != EMBEDDED]),
    help="DNS provider of the parent zone.",
)
@click.option("--parent-zone", help="Zone that gets the records (default: the federation's without its first label).")
@dns_provider_options(click.Path(path_type=Path, exists=True, dir_okay=False), unset="")
@click.option("--remove", is_flag=True, help="Remove the delegation.")
@click.option("--force", is_flag=True, help="Continue even if that replaces or hides records of others.")
@click.option("--dry-run", is_flag=True, help="Only show the changes.")
@FEDERATION
@JSON
def dns_delegate(
    federation: str | None,
    as_json: bool,
    parent_zone: str | None,
    remove: bool,
    force: bool,
    dry_run: bool,
    **flags: Any,
) -> None:
    """
    Delegate the zone to the federation's own name servers.

    Writes only NS and glue records to the parent zone, and stores no credentials. Run it again after changing hosts.
    """

    with report_errors(as_json):
        config = homes.select_home(federation).require()
        parent = ProviderOptions(
            flags["dns_provider"],
            homes.checked_zone(parent_zone) if parent_zone else config.dns_zone.partition(".")[2],
            flags["dns_servers"],
            flags["dns_key_file"],
            flags["dns_zone_id"],
            bool(flags["dns_private_zone"]),
            flags["dns_credentials_file"],
        )
        edits, warnings = asyncio.run(delegate(config, parent, remove=remove, force=force, dry_run=dry_run))
        if as_json:
            changes = [
                {"name": edit.name, "type": edit.type, "before": values_of(edit.before), "after": values_of(edit.after)}
                for edit in edits
            ]
            print_json({"changes": changes, "dryRun": dry_run, "warnings": list(warnings)})
            return
        for warning in warnings:
            click.echo(f"Warning: {warning}", err=True)
        for edit in edits:
            for sign, record in (("-", edit.before), ("+", edit.after)):
                if record:
                    click.echo(f"{sign} {edit.name} {edit.type} {', '.join(values_of(record))}")
        outcome = "is up to date" if not edits else "was not changed (dry run)" if dry_run else "was updated"
        click.echo(f"The zone {parent.zone} {outcome}.")
