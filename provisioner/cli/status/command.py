"""The `provision status` command."""

import dataclasses
import datetime as dt

import click
from click.core import ParameterSource

from cluster.clock import utc_now
from provisioner.actions.status.acknowledged import acknowledge
from provisioner.actions.status.findings import finding_of
from provisioner.actions.status.overview import summarize
from provisioner.actions.status.problems import acknowledge_listed
from provisioner.actions.status.read import read_status
from provisioner.actions.status.text import status_json, status_lines
from provisioner.cli.frame import (
    ASK_BECOME_PASS,
    JSON,
    CommandContext,
    print_json,
    run_to_end,
    typed_connection,
    working_on,
)
from provisioner.cli.status.overview import show_overview
from provisioner.errors import InventoryError


@click.command()
@click.argument("name", default="dev")
@click.option("--all", "everything", is_flag=True, help="List what needs attention in every cluster and federation.")
@click.option(
    "--hosts", "hosts_only", is_flag=True, help="Check only the hosts and the control plane, not applications."
)
@click.option(
    "--acknowledge", "findings", multiple=True, metavar="ID", help="Stop advising on this finding; may be repeated."
)
@click.option("--until", type=click.DateTime(["%Y-%m-%d"]), metavar="DATE", help="Last day of --acknowledge.")
@ASK_BECOME_PASS
@JSON
def status(
    name: str,
    everything: bool,
    hosts_only: bool,
    findings: tuple[str, ...],
    until: dt.datetime | None,
    as_json: bool,
) -> None:
    """Show the hosts, the problems and what to do."""
    is_named = click.get_current_context().get_parameter_source("name") is not ParameterSource.DEFAULT
    if everything and (is_named or findings or hosts_only):
        raise click.UsageError("--all cannot be combined with a name, --hosts or --acknowledge")
    if bool(findings) != bool(until):
        raise click.UsageError("--acknowledge and --until need each other")
    if everything:
        show_overview(typed_connection(), as_json=as_json)
        return
    with working_on(name, as_json, changes=bool(findings)) as work:
        if until:
            _acknowledge(work, findings, until.date())
            return
        observed = run_to_end(read_status(work.run(), hosts_only=hosts_only))
        print_json(status_json(observed)) if as_json else click.echo("\n".join(status_lines(observed)))
        if not observed.healthy:
            raise click.exceptions.Exit(1)


def _acknowledge(work: CommandContext, findings: tuple[str, ...], until: dt.date) -> None:
    observed = run_to_end(read_status(work.run()))
    observed.worked_on_by = ""  # this command holds the lock
    own = {advice.finding for advice in summarize(dataclasses.replace(observed, problems=[]), "").advice}
    own |= {*observed.acknowledged}
    known = {*own, *map(finding_of, observed.problems)} - {""}
    if unknown := sorted(set(findings) - known):
        raise InventoryError(
            f"there is no finding {', '.join(unknown)}",
            why=f"these can be acknowledged: {', '.join(sorted(known)) or 'none'}",
            next_step="`provision status --all` shows each ID in brackets.",
        )
    if listed := [problem for problem in observed.problems if finding_of(problem) in findings]:
        run_to_end(acknowledge_listed(work.run(), listed, until))
    if stored := [finding for finding in findings if finding in own]:
        acknowledge(work.home, stored, until, utc_now().date())
    work.print_result(f"Acknowledged until {until}: {', '.join(findings)}.", findings=findings, until=str(until))
