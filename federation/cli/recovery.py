"""Commands that back up and restore a federation, and that reconcile a restored store with the members."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import click

from cluster.cli_support.options import ASK_BECOME_PASS
from cluster.data.errors import BackupError
from cluster.machinery.status_errors import ApiError
from cluster.waiting import Wait
from cluster.wording import format_columns
from federation.api.resources import CLUSTERS
from federation.cli.frame import FEDERATION, JSON, YES, confirm, print_json, progress_printer, report_errors
from federation.errors import FederateError, WrongInputError
from federation.host import home as homes
from federation.host.fleet import fleet
from federation.host.lifecycle import backup_key, backups
from federation.host.lifecycle.choose import deployment_of
from federation.membership.fleet import Fleet
from federation.membership.ownership.mark import hold_of
from federation.recovery import run
from federation.recovery.forecast import Forecast, forecast
from federation.recovery.preferences import Preference, parse_preference
from federation.recovery.privileges import privileged_adoptions
from federation.recovery.survey import Survey, survey

RESUME_SECONDS, POLL_SECONDS = 30.0, 0.3
_CONSEQUENCES = {
    run.ADOPT: "Change the federation's objects to match the members?",
    run.OVERWRITE: "Overwrite the members with the federation's objects?",
}


def _password(ask: bool) -> list[str]:
    return ["--ask-become-pass"] if ask else []


@click.command()
@click.argument("name", required=False)
@click.option("-o", "--output", type=click.Path(path_type=Path, dir_okay=False), help="File to write the backup to.")
@ASK_BECOME_PASS
@JSON
def backup(name: str | None, output: Path | None, ask_become_pass: bool, as_json: bool) -> None:
    """Back up a federation while it runs. The file is encrypted, so keep a copy of its key too."""
    with report_errors(as_json):
        home = homes.select_home(name)
        with home.lock():
            file = backups.backup(home, output, progress_printer(as_json), _password(ask_become_pass))
        if as_json:
            key = {} if home.require().on_hosts else {"key": str(backup_key.key_file(home))}
            print_json({"federation": home.name, "backup": str(file), **key})
        else:
            click.echo(f"Federation {home.name} was backed up to {file}")


@click.command()
@click.argument("name")
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option(
    "--key-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Key of the backup (default: $HANSE_HOME/federation-keys/NAME.key).",
)
@YES
@ASK_BECOME_PASS
@JSON
def restore(name: str, file: Path, key_file: Path | None, sure: bool, ask_become_pass: bool, as_json: bool) -> None:
    """Restore a federation from a backup. Nothing is written to its members until you run `federate recover`."""
    with report_errors(as_json):
        home = homes.select_home(name)
        if home.read() is not None and not (sure or as_json):
            confirm(f"Replace all objects of federation {name} with those in {file}?")
        with home.lock():
            backups.restore(home, file, progress_printer(as_json), _password(ask_become_pass), key_file)
            no_boot = deployment_of(home).start_at_boot()
        if as_json:
            print_json({"federation": name, "restored": str(file), "kubeconfig": str(home.kubeconfig)})
            return
        click.echo(f"Federation {name} was restored from {file}")
        click.echo("Nothing is written to its members until you review the differences with `federate recover`.")
        if no_boot:
            click.echo(f"After a reboot, run `federate init {name}`: {no_boot}.", err=True)


@click.command()
@click.option("--adopt", is_flag=True, help="Change the federation's objects to match what the members run.")
@click.option("--overwrite", is_flag=True, help="Change the members to match the federation's objects.")
@click.option(
    "--prefer",
    multiple=True,
    metavar="[OBJECT=]CLUSTER",
    help="With --adopt: use its version where members differ. OBJECT is [NAMESPACE/]KIND/NAME.",
)
@click.option("--prune", is_flag=True, help="With --overwrite: delete copies that the federation does not know.")
@click.option(
    "--privileged", is_flag=True, help="With --adopt: also adopt objects beyond a namespace administrator's rights."
)
@YES
@FEDERATION
@JSON
def recover(
    adopt: bool,
    overwrite: bool,
    prefer: tuple[str, ...],
    prune: bool,
    privileged: bool,
    sure: bool,
    federation: str | None,
    as_json: bool,
) -> None:
    """
    Compare a restored or empty store with the members, and resume writing to them.

    Without --adopt or --overwrite, the command only lists the differences.
    """
    choice = run.ADOPT if adopt else run.OVERWRITE if overwrite else ""

    async def work() -> tuple[Survey, Forecast, list[str]]:
        async with fleet(homes.select_home(federation)) as members:
            preferences = _preferences(prefer)
            for preference in preferences:
                members.member(preference.cluster)
            result = await survey(members.federation, {name: member.client for name, member in members.members.items()})
            result.skipped |= members.errors
            _check_named_copies(result, preferences)
            expected = Forecast({}, {}) if overwrite else forecast(result, prefer)
            if not as_json:
                _print_survey(result)
                _print_forecast(expected)
            for ref in sorted(result.unknown_but_used()) if prune else ():
                click.echo(f"--prune keeps {ref}, which Pods still use. Delete it after their rollout.", err=True)
            if not (choice and result.held):
                return result, expected, []
            if adopt and not privileged:
                await _reject_privileged(members, result, prefer)
            if not (sure or as_json):
                confirm(_CONSEQUENCES[choice])
            if adopt:
                await run.adopt(members.federation, result, prefer=prefer)
            else:
                await run.overwrite(members.federation, result, prune=prune)
            return result, expected, await _resumed(members, sorted(result.held))

    with report_errors(as_json):
        if (adopt and overwrite) or ((prefer or privileged) and not adopt) or (prune and not overwrite):
            raise WrongInputError(
                "these options cannot be combined",
                why="the choices are --adopt, optionally with --prefer or --privileged, and --overwrite, optionally "
                "with --prune",
                next_step="Run `federate recover` without options to see the differences.",
            )
        try:
            surveyed, expected, resumed = asyncio.run(work())
        except run.Contradiction as error:
            raise FederateError(
                "nothing was adopted",
                why=f"the members have different versions of {error}",
                next_step="Apply the OverridePolicies that explain this, or choose a version with --prefer CLUSTER, "
                "or for one object with --prefer KIND/NAME=CLUSTER.",
            ) from error
        except (ApiError, BackupError) as error:
            raise FederateError(
                "the recovery did not finish", why=str(error), next_step="Fix the error and run the command again."
            ) from error
        _print_result(surveyed, expected, choice, resumed, as_json)


async def _reject_privileged(members: Fleet, surveyed: Survey, prefer: Sequence[str]) -> None:
    if refs := await privileged_adoptions(members.federation, surveyed, prefer):
        raise FederateError(
            "nothing was adopted",
            why=f"these objects exceed the role admin or the Pod Security level baseline: {', '.join(map(str, refs))}",
            next_step="Apply your own manifests for them first. If you trust all members, use --privileged.",
        )


def _preferences(texts: Sequence[str]) -> list[Preference]:
    try:
        return list(map(parse_preference, texts))
    except ValueError as error:
        raise WrongInputError(
            "nothing was adopted", why=str(error), next_step="Write it like --prefer deployment/web=east."
        ) from error


def _check_named_copies(surveyed: Survey, preferences: Sequence[Preference]) -> None:
    for preference in (preference for preference in preferences if preference.kind and surveyed.held):
        if not any(
            preference.names(obj.ref, obj.resource) and preference.cluster in obj.copies for obj in surveyed.objects
        ):
            raise WrongInputError(
                "nothing was adopted",
                why=f"no copy of {preference.kind}/{preference.name} was found in cluster {preference.cluster}",
                next_step="Run `federate recover` without options to see the differences.",
            )


async def _resumed(members: Fleet, names: Sequence[str]) -> list[str]:
    """Wait until the Clusters no longer report a hold. Raises FederateError if one still does."""
    wait = Wait(RESUME_SECONDS, POLL_SECONDS)
    for name in names:
        while hold := hold_of(await members.federation.get(CLUSTERS, name)):
            if not await wait.pause():
                raise FederateError(
                    f"writes to cluster {name} have not resumed",
                    why=hold["message"],
                    next_step="Run the command again.",
                )
    return list(names)


def _print_survey(surveyed: Survey) -> None:
    for name, why in sorted(surveyed.skipped.items()):
        click.echo(f"Warning: cluster {name} was not compared: {why}", err=True)
    if rows := [
        (difference.cluster, str(difference.ref), difference.state, difference.details)
        for difference in surveyed.differences()
    ]:
        click.echo("\n".join(format_columns([("CLUSTER", "OBJECT", "STATE", "DETAILS (STORE -> MEMBER)"), *rows])))
    elif surveyed.held:
        click.echo("The store and the members do not differ.")


def _print_forecast(expected: Forecast) -> None:
    for title, column, listed in (
        ("--adopt copies these objects to members that do not have them:", "CLUSTERS", expected.new_copies),
        ("--adopt cannot know these fields. Check them afterwards:", "FIELDS", expected.uncertain),
    ):
        if rows := [(str(ref), ", ".join(names)) for ref, names in listed.items()]:
            click.echo("\n".join(["", title, *format_columns([("OBJECT", column), *rows])]))


def _print_result(surveyed: Survey, expected: Forecast, choice: str, resumed: Sequence[str], as_json: bool) -> None:
    if as_json:
        differences = [
            {
                "cluster": difference.cluster,
                **difference.ref._asdict(),
                "state": difference.state,
                "details": difference.details,
            }
            for difference in surveyed.differences()
        ]
        fields: dict[str, object] = {
            "held": sorted(surveyed.held),
            "skipped": surveyed.skipped,
            "differences": differences,
        }
        fields["newCopies"] = [{**ref._asdict(), "clusters": names} for ref, names in expected.new_copies.items()]
        fields["uncertain"] = [{**ref._asdict(), "fields": names} for ref, names in expected.uncertain.items()]
        print_json({**fields, "choice": choice, "resumed": list(resumed)})
    elif resumed:
        click.echo(f"Writes to {', '.join(resumed)} have resumed.")
    elif surveyed.held:
        click.echo(f"Nothing is written to {', '.join(sorted(surveyed.held))} until you choose --adopt or --overwrite.")
    else:
        click.echo(f"Nothing to do: writes to no {'other ' if surveyed.skipped else ''}member are held.")
