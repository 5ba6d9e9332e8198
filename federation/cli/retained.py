"""`federate retained`: list and delete the data that the federation has kept, and undo deletions."""

import asyncio
from collections.abc import Sequence

import click

from cluster.clock import utc_now
from cluster.wording import format_columns, printable
from federation.applications.operations.deletions.record import Deletion
from federation.cli.frame import FEDERATION, JSON, YES, age, confirm, print_json, report_errors
from federation.errors import UnreachableError, WrongInputError
from federation.host import deletions, home as homes
from federation.host.control_plane import client
from federation.host.fleet import fleet
from federation.host.kinds import served
from federation.host.retained import Retained, choose, choose_all, delete_retained, list_retained


@click.group()
def retained() -> None:
    """List or delete retained data, or undo a deletion."""


@retained.command("list")
@click.option("--cluster", "clusters", multiple=True, help="Query only this cluster; may be repeated.")
@click.option("-n", "--namespace", default="", help="List only objects in this namespace.")
@FEDERATION
@JSON
def list_objects(clusters: tuple[str, ...], namespace: str, federation: str | None, as_json: bool) -> None:
    """List kept deletions and retained objects. An unreachable member causes a warning."""

    async def read() -> tuple[list[Deletion], list[Retained], dict[str, str]]:
        async with fleet(homes.select_home(federation), clusters) as members:
            objects, errors = await list_retained(members, namespace)
            return await deletions.list_deletions(members.federation, namespace), objects, errors

    with report_errors(as_json):
        kept, objects, errors = asyncio.run(read())
        warnings = [f"cannot read cluster {name}: {why}" for name, why in sorted(errors.items())]
        if as_json:
            summaries = list(map(deletions.summary_of, kept))
            print_json({"retained": [obj.to_json() for obj in objects], "deletions": summaries, "warnings": warnings})
            return
        for warning in warnings:
            click.echo(f"Warning: {warning}", err=True)
        tables = [*([_deletion_table(kept)] if kept else []), *([_table(objects)] if objects else [])]
        click.echo("\n\n".join(tables) or "No retained objects.")


def _deletion_table(kept: Sequence[Deletion]) -> str:
    now, rows = utc_now(), [("NAMESPACE", "NAME", "DELETED", "EXPIRES IN", "WHAT")]
    for fields in map(deletions.summary_of, kept):
        what = "; ".join(filter(None, (f"{fields['what']}, by {fields['user']}", fields["progress"])))
        rows.append((fields["namespace"], fields["name"], age(fields["time"], now), age(fields["expires"], now), what))
    return "\n".join(format_columns(rows))


def _table(objects: Sequence[Retained]) -> str:
    now, rows = utc_now(), [("CLUSTER", "NAMESPACE", "NAME", "RETAINED", "REASON")]
    for obj in objects:
        fields = obj.to_json()
        reason = "; ".join(filter(None, (fields["reason"], obj.used_by and f"used by {obj.used_by}", obj.unmerged)))
        rows.append((obj.cluster, obj.namespace, obj.title, age(fields["since"], now), reason))
    return "\n".join(format_columns(rows))


@retained.command()
@click.argument("name", metavar="NAMESPACE|deletion/NAME")
@click.option("--cluster", default="", help="Continue in this cluster, from the standby's copy or from a backup.")
@click.option("--force", is_flag=True, help="Restore even if the namespace was created again, or the data has moved.")
@click.option("--dry-run", is_flag=True, help="Only list the objects that would be restored.")
@FEDERATION
@JSON
def restore(name: str, cluster: str, force: bool, dry_run: bool, federation: str | None, as_json: bool) -> None:
    """Undo a deletion. The objects of the application come back with its data, and nothing is replaced."""

    def report(line: str) -> None:
        click.echo(printable(line), err=True)

    async def run() -> tuple[Deletion, Sequence[str]]:
        async with client(homes.select_home(federation)) as api:
            deletion = await deletions.find_deletion(api, name)
            if dry_run:
                return deletion, ()
            return deletion, await deletions.restore(api, deletion, report, cluster=cluster, force=force)

    with report_errors(as_json):
        deletion, notes = asyncio.run(run())
        summary = deletions.summary_of(deletion)
        if as_json:
            print_json({"restored": summary, "notes": list(notes), "dryRun": dry_run})
            return
        lines = [*(summary["objects"] if dry_run else ()), *(f"Note: {note}." for note in notes)]
        lines.append(f"{'Would restore' if dry_run else 'Restored'} {deletion.what}.")
        click.echo("\n".join(map(printable, lines)))


def _discard(names: Sequence[str], federation: str | None, *, dry_run: bool, sure: bool, as_json: bool) -> None:
    async def run() -> list[Deletion]:
        async with client(homes.select_home(federation)) as api:
            chosen = [await deletions.find_deletion(api, name) for name in dict.fromkeys(names)]
            if not (sure or as_json or dry_run):
                confirm(f"{_deletion_table(chosen)}\nDelete their objects, volumes and passwords for good?")
            for deletion in () if dry_run else chosen:
                await deletions.discard(api, deletion)
            return chosen

    chosen = asyncio.run(run())
    if as_json:
        summaries = list(map(deletions.summary_of, chosen))
        print_json({"deleted": [], "kept": [], "deletions": summaries, "dryRun": dry_run})
        return
    for deletion in chosen:
        click.echo(printable(f"The deletion of {deletion.what} {'would be' if dry_run else 'is'} final."))


@retained.command()
@click.argument("objects", nargs=-1, metavar="[KIND/NAME]...")
@click.option("--cluster", default="", help="Member cluster that has the objects. A deletion needs none.")
@click.option("-n", "--namespace", default="", help="Namespace of the objects (default: default; with --all: any).")
@click.option(
    "--all", "everything", is_flag=True, help="Delete all that no Pod uses, except claims with unmerged writes."
)
@click.option("--dry-run", is_flag=True, help="Only list the objects that would be deleted.")
@YES
@FEDERATION
@JSON
def delete(
    objects: tuple[str, ...],
    cluster: str,
    namespace: str,
    everything: bool,
    dry_run: bool,
    sure: bool,
    federation: str | None,
    as_json: bool,
) -> None:
    """
    Delete retained objects and their data. A Namespace or CRD is deleted with everything in it.

    For deletion/NAME, all that was kept to undo it is deleted.
    """

    async def run() -> tuple[list[Retained], list[Retained]]:
        async with fleet(homes.select_home(federation), (cluster,)) as members:
            member = members.member(cluster).client
            listed, errors = await list_retained(members, namespace if everything else "")
            if errors:
                raise UnreachableError(
                    f"cannot read cluster {cluster}", why=errors[cluster], next_step="Check `federate status`."
                )
            if everything:
                chosen = choose_all(listed)
            else:
                chosen = choose(listed, objects, namespace or "default", await served(member))
            if chosen and not (sure or as_json or dry_run):
                confirm(f"{_table(chosen)}\nDelete these objects and their data?")
            await delete_retained(member, chosen, dry_run=dry_run)
            return chosen, [obj for obj in listed if everything and obj.unmerged]

    with report_errors(as_json):
        if bool(objects) == everything:
            raise WrongInputError(
                "nothing was deleted",
                why="specify either objects or --all",
                next_step="List the objects with `federate retained list`.",
            )
        kept_deletions = [name for name in objects if name.startswith(deletions.PREFIX)]
        if kept_deletions and len(kept_deletions) == len(objects) and not cluster:
            _discard(objects, federation, dry_run=dry_run, sure=sure, as_json=as_json)
            return
        if kept_deletions or not cluster:
            raise WrongInputError(
                "nothing was deleted",
                why="objects in a member need --cluster, and a deletion is discarded in all members",
                next_step="Specify either --cluster with its objects, or only deletion/NAME.",
            )
        deleted, kept = asyncio.run(run())
        if as_json:
            print_json(
                {
                    "deleted": [obj.to_json() for obj in deleted],
                    "kept": [obj.to_json() for obj in kept],
                    "dryRun": dry_run,
                }
            )
            return
        lines = [f"{obj.title} {'would be' if dry_run else 'was'} deleted in {cluster}." for obj in deleted]
        lines += [f"{obj.title} is kept, because {obj.unmerged}. To delete it, name it." for obj in kept]
        click.echo("\n".join(lines) or "No retained objects.")
