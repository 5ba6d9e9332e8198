"""The command `provision backup rewind`."""

import datetime as dt
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from time import sleep

import click

from cluster.data.backups.times import parse_time
from cluster.data.buckets.versions.rewinding import HIDE, RESTORE, Loss, Rewind, losses, plan_rewind
from cluster.data.errors import BackupError
from cluster.data.repositories.repository import CA, Bucket, Repository, parse_location
from cluster.machinery.timestamps import format_time
from cluster.wording import pluralize
from provisioner.actions.rewind import prepare_rewind, require_no_client, rewind_repository
from provisioner.cli.backup.target import valid_name
from provisioner.cli.frame import JSON, YES, confirm, print_json, reported
from provisioner.errors import InventoryError
from provisioner.snapshots.versions import versioned_repository

_SHOWN = 10


@click.command()
@click.option("--namespace", "-n", required=True, callback=valid_name, help="The namespace of the application.")
@click.option("--repository", "url", required=True, metavar="URL", help="s3:https://HOST/BUCKET/PREFIX.")
@click.option(
    "--cacert",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The CA certificate of the S3 server.",
)
@click.option("--at", metavar="TIME", help="A time before the damage, or an age such as 10m.")
@click.option("--ignore-locks", is_flag=True, help="Continue although a client that is gone has left a recent lock.")
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@YES
@JSON
def rewind(
    namespace: str,
    url: str,
    cacert: Path | None,
    at: str | None,
    ignore_locks: bool,
    dry_run: bool,
    sure: bool,
    as_json: bool,
) -> None:
    """
    Undo deletions and overwrites in a versioned bucket.

    Later backups are hidden, and a rewind to a later time brings them back: no version is destroyed. Needs neither a
    cluster nor the password. Without --at, shows when objects were deleted or overwritten.
    """
    with reported(as_json) as progress, versioned_repository(_location(url, namespace, cacert)) as repository:
        now = repository.require_versioning()
        time = None if at is None else _time(at, now)
        versions = repository.versions()
        if time is None:
            progress.end()
            _show_losses(losses(versions), as_json)
            return
        plan = prepare_rewind(versions, time)
        for line in _describe(plan, time):
            progress.line(line)
        undo = None
        if plan.steps and not dry_run:
            confirm(progress, f"This changes {repository.location}.", sure=sure, as_json=as_json)
            sleep(1)  # the server's time has whole seconds, and `undo` must be after the last change
            now, versions = repository.require_versioning(), repository.versions()
            if not ignore_locks:
                require_no_client(versions, now)
            if plan_rewind(versions, now, {}).had_repository:
                progress.line(f"To undo this rewind, use --at {format_time(undo := now)}.")
            rewind_repository(repository, plan := prepare_rewind(versions, time), time, progress.line)
        progress.end()
        if as_json:
            counts = {"restored": plan.count(RESTORE), "hidden": plan.count(HIDE), "expired": plan.expired}
            times = {"time": format_time(time), "undo": undo and format_time(undo)}
            print_json({"event": "done", "namespace": namespace, "dry_run": dry_run, **times, **counts})
        elif plan.steps and not dry_run:
            click.echo(f"The repository is as it was at {time:%F %T} UTC.")


def _location(url: str, namespace: str, cacert: Path | None) -> Bucket:
    try:
        ca = cacert.read_text(errors="replace") if cacert else ""
        location = Repository(parse_location(url, {**os.environ, CA: ca}), "").of(namespace).location
        if not isinstance(location, Bucket):
            raise BackupError("only a bucket keeps versions")
    except BackupError as error:
        raise InventoryError(
            "cannot rewind the repository", why=str(error), next_step="Correct the command or its environment."
        ) from error
    return location


def _time(text: str, now: dt.datetime) -> dt.datetime:
    try:
        return parse_time(text, now).replace(microsecond=0)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--at") from error


def _describe(plan: Rewind, time: dt.datetime) -> Iterator[str]:
    if not plan.steps:
        yield f"The repository already is as it was at {time:%F %T} UTC."
    else:
        restored, hidden = (pluralize(plan.count(action), "object") for action in (RESTORE, HIDE))
        yield f"A rewind to {time:%F %T} UTC restores {restored}, and hides {hidden}."
    if later := plan.count(HIDE, "snapshots"):
        yield (
            f"It hides {pluralize(later, 'snapshot')} of later backups. If the application has moved or failed over "
            "since, the repository does not show that until the next backup."
        )
    if plan.expired:
        yield f"warning: {pluralize(plan.expired, 'deleted object')} cannot be restored, so backups may be damaged."


def _show_losses(found: Sequence[Loss], as_json: bool) -> None:
    if as_json:
        entries = [
            {"from": format_time(each.first), "to": format_time(each.last), "objects": each.count}
            | {"config": each.has_config}
            for each in found
        ]
        print_json({"event": "done", "losses": entries})
        return
    if not found:
        click.echo("The bucket has no old version of any object of this repository.")
        return
    largest = sorted(found, key=lambda loss: (loss.has_config, loss.count, loss.first))[-_SHOWN:]
    click.echo("Objects were deleted or overwritten at these times, which retention and pruning also do:")
    for loss in sorted(largest, key=lambda loss: loss.first):
        config = ", including the repository's configuration" * loss.has_config
        click.echo(f"  from {format_time(loss.first)} to {loss.last:%T}: {pluralize(loss.count, 'object')}{config}")
    if len(found) > _SHOWN:
        click.echo(f"  and at {pluralize(len(found) - _SHOWN, 'other time')}, with fewer objects")
    click.echo("To undo one and all that followed, run the command with --at and the time at which it began.")
