"""`federate upgrade`: upgrade the federation's control plane, and optionally its members."""

import asyncio

import click
from click.core import ParameterSource

from cluster.cli_support.options import ASK_BECOME_PASS
from cluster.cli_support.upgrade_options import IGNORE_REMOVED_APIS, KUBERNETES
from cluster.machinery.status_errors import ApiError
from federation.cli.frame import JSON, YES, confirm, print_json, progress_printer, report_errors
from federation.errors import FederateError, WrongInputError
from federation.host import home as homes
from federation.host.fleet import fleet
from federation.host.lifecycle import upgrades
from federation.host.lifecycle.fleet_upgrade import FleetPlan, plan_fleet, upgrade_fleet
from federation.host.lifecycle.guard_checks import guard_warnings
from federation.host.lifecycle.member_upgrade import Pace
from federation.host.lifecycle.new_defaults import find_changes, record_after_restart, require_no_obstacle
from federation.host.versions import version_warnings
from federation.upgrades.change import Change

_MEMBER_OPTIONS = ("drain_seconds", "soak_seconds", "timeout_seconds", "allow_undrained")
_SECONDS = click.IntRange(0, 86400)


@click.command()
@click.argument("name", required=False)
@click.option(
    "--to", "release", default="", metavar="RELEASE", help="On dedicated hosts and members: an imported release."
)
@KUBERNETES
@IGNORE_REMOVED_APIS
@click.option("--back", is_flag=True, help="On dedicated hosts: roll back the last upgrade.")
@click.option("--members", is_flag=True, help="Also upgrade each member that `provision` manages on this machine.")
@click.option(
    "--member", "names", multiple=True, metavar="CLUSTER", help="Like --members, for these members in this order."
)
@click.option(
    "--drain-seconds",
    type=_SECONDS,
    default=30,
    show_default=True,
    help="Time for a drained member's requests to end, in addition to the TTL.",
)
@click.option(
    "--soak-seconds",
    type=_SECONDS,
    default=60,
    show_default=True,
    help="Time for which a member must stay healthy before its traffic returns.",
)
@click.option(
    "--timeout-seconds",
    type=click.IntRange(1, 86400),
    default=300,
    show_default=True,
    help="Time for a member to leave DNS, to become healthy, or to return to DNS.",
)
@click.option("--allow-undrained", is_flag=True, help="Upgrade a member even if it is the only one that serves a name.")
@click.option("--dry-run", is_flag=True, help="Run the checks and print the order without changing anything.")
@ASK_BECOME_PASS
@YES
@JSON
def upgrade(
    name: str | None,
    release: str,
    kubernetes: str,
    ignore_removed_apis: bool,
    back: bool,
    members: bool,
    names: tuple[str, ...],
    drain_seconds: int,
    soak_seconds: int,
    timeout_seconds: int,
    allow_undrained: bool,
    dry_run: bool,
    ask_become_pass: bool,
    sure: bool,
    as_json: bool,
) -> None:
    """
    Back up a federation and upgrade it to the installed version of Hanse. Workloads keep running.

    With --members, each member is then drained from DNS, upgraded, checked and given its traffic back. A failure rolls
    that member back and stops the run. To resume, run the same command.
    """
    options = upgrades.UpgradeOptions(
        release=release,
        kubernetes=kubernetes,
        back=back,
        ignore_removed_apis=ignore_removed_apis,
        password=["--ask-become-pass"] if ask_become_pass else [],
    )
    pace = Pace(drain=drain_seconds, soak=soak_seconds, timeout=timeout_seconds, allow_undrained=allow_undrained)
    with report_errors(as_json):
        _check_options(options, has_members=members or bool(names))
        home, report = homes.select_home(name), progress_printer(as_json)
        with home.lock():
            if members or names:
                plan = plan_fleet(home, names, options, pace, report)
            else:
                is_skipped = dry_run and not upgrades.needs_upgrade(home, options, report)
                plan = FleetPlan(None if is_skipped else options, is_federation_last=False)
            behind, warnings, found = ([], [], []) if back else asyncio.run(_check(home, bool(plan.federation)))
            require_no_obstacle(found)
            warnings, changes = [*behind, *warnings], [change.text for change in found]
            for warning in () if as_json and dry_run else warnings:
                report(f"warning: {warning}")
            if dry_run:
                _print_plan(home.name, plan, warnings, changes, as_json)
                return
            if behind and not (sure or as_json):
                confirm(f"Upgrade federation {home.name} nevertheless?")
            for change in changes:
                report(f"new default: {change}")
            done = upgrade_fleet(home, plan, report)
            recorded = [] if back else record_after_restart(home)
            for change in (each for each in recorded if each not in changes):
                changes.append(change)
                report(f"new default: {change}")
            _print_result(home.name, plan, done, warnings, changes if done.backup else recorded, as_json)


def _check_options(options: upgrades.UpgradeOptions, *, has_members: bool) -> None:
    others = {"--to": options.release, "--kubernetes": options.kubernetes, "--members": has_members}
    if options.back and (given := [option for option, value in others.items() if value]):
        next_step = "Remove one of them." + " To take members back, use --kubernetes or --to." * has_members
        raise WrongInputError("nothing was upgraded", why=f"{given[0]} excludes --back", next_step=next_step)
    for key in () if has_members else _MEMBER_OPTIONS:
        if click.get_current_context().get_parameter_source(key) is ParameterSource.COMMANDLINE:
            why = f"--{key.replace('_', '-')} applies only to members"
            raise WrongInputError("nothing was upgraded", why=why, next_step="Remove it, or add --members.")


async def _check(home: homes.Home, restarts: bool) -> tuple[list[str], list[str], list[Change]]:
    """
    Return the warnings about versions, the other warnings, and what the new defaults change.

    An error is only a warning, because an upgrade can repair a federation that is down.
    """
    behind: list[str] = []
    try:
        async with fleet(home) as members:
            behind = await version_warnings(members) if restarts else []
            warnings = await guard_warnings(members, home.require().dns_zone) if restarts else []
            return behind, warnings, await find_changes(members)
    except (FederateError, ApiError) as error:
        return behind, [f"the federation's objects and its members' versions were not all checked: {error}"], []


def _print_plan(name: str, plan: FleetPlan, warnings: list[str], changes: list[str], as_json: bool) -> None:
    own = [f"upgrade federation {name}"] if plan.federation else []
    members = [f"drain, upgrade and check cluster {member}" for member in plan.members]
    steps = [*members, *own] if plan.is_federation_last else [*own, *members]
    if as_json:
        fields = {"steps": steps, "members": plan.members, "skipped": plan.skipped}
        print_json({"federation": name, **fields, "warnings": warnings, "new_defaults": changes})
        return
    steps += (f"new default: {change}" for change in changes)
    for line in (*(steps or ["Nothing to do."]), *_skipped(plan)):
        click.echo(line)


def _print_result(
    name: str, plan: FleetPlan, done: upgrades.Upgraded, warnings: list[str], changes: list[str], as_json: bool
) -> None:
    if as_json:
        fields = {"backup": str(done.backup or ""), "restarted": list(done.restarted), "release": done.release}
        members = {"members": plan.members, "skipped": plan.skipped}
        print_json({"federation": name, **fields, **members, "warnings": warnings, "new_defaults": changes})
        return
    if done.backup:
        click.echo(f"Federation {name} was backed up to {done.backup}")
        click.echo(f"It runs release {done.release}." if done.release else f"Restarted {', '.join(done.restarted)}.")
    elif not plan.members and not changes:
        click.echo(f"Nothing to do: federation {name} runs the installed version.")
    for line in (*(f"Cluster {member} was upgraded." for member in plan.members), *_skipped(plan)):
        click.echo(line)
    if done.backup or plan.members:
        click.echo("To upgrade the agent of a pull-mode member, run `federate join --pull` for it again.")


def _skipped(plan: FleetPlan) -> list[str]:
    return [f"Cluster {member} is skipped: {why}." for member, why in plan.skipped.items()]
