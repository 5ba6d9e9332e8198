"""`federate retained`: list and delete the data that the federation kept in members instead of deleting it."""

import asyncio
from collections.abc import Sequence

import click

from cluster.clock import utc_now
from federation.cli.frame import FEDERATION, JSON, YES, age, confirm, format_columns, print_json, report_errors
from federation.errors import UnreachableError, WrongInputError
from federation.host import home as homes
from federation.host.fleet import fleet
from federation.host.kinds import served
from federation.host.retained import Retained, choose, delete_retained, list_retained


@click.group()
def retained() -> None:
    """List or delete the data that the federation retained in member clusters."""


@retained.command("list")
@click.option("--cluster", "clusters", multiple=True, help="Query only this cluster; may be repeated.")
@click.option("-n", "--namespace", default="", help="List only objects in this namespace.")
@FEDERATION
@JSON
def list_objects(clusters: tuple[str, ...], namespace: str, federation: str | None, as_json: bool) -> None:
    """List the claims, volumes, Namespaces and CRDs that were retained. An unreachable member causes a warning."""

    async def read() -> tuple[list[Retained], dict[str, str]]:
        async with fleet(homes.select_home(federation), clusters) as members:
            return await list_retained(members, namespace)

    with report_errors(as_json):
        found, errors = asyncio.run(read())
        warnings = [f"cannot read cluster {name}: {why}" for name, why in sorted(errors.items())]
        if as_json:
            print_json({"retained": [one.to_json() for one in found], "warnings": warnings})
            return
        for warning in warnings:
            click.echo(f"Warning: {warning}", err=True)
        click.echo(_table(found) if found else "No retained objects.")


def _table(found: Sequence[Retained]) -> str:
    now, rows = utc_now(), [("CLUSTER", "NAMESPACE", "NAME", "RETAINED", "REASON")]
    for one in found:
        about = one.to_json()
        reason = f"{about['reason']}; used by {one.used_by}" if one.used_by else about["reason"]
        rows.append((one.cluster, one.namespace, one.title, age(about["since"], now), reason))
    return "\n".join(format_columns(rows))


@retained.command()
@click.argument("objects", nargs=-1, metavar="[KIND/NAME]...")
@click.option("--cluster", required=True, help="Member cluster that has the objects.")
@click.option("-n", "--namespace", default="", help="Namespace of the objects (default: default; with --all: any).")
@click.option("--all", "everything", is_flag=True, help="Delete all retained objects that no Pod uses.")
@YES
@FEDERATION
@JSON
def delete(
    objects: tuple[str, ...],
    cluster: str,
    namespace: str,
    everything: bool,
    sure: bool,
    federation: str | None,
    as_json: bool,
) -> None:
    """Delete retained objects and their data. A Namespace or CRD is deleted with everything in it."""

    async def run() -> list[Retained]:
        async with fleet(homes.select_home(federation), (cluster,)) as members:
            member = members.member(cluster).client
            found, errors = await list_retained(members, namespace if everything else "")
            if errors:
                raise UnreachableError(
                    f"cannot read cluster {cluster}", why=errors[cluster], next_step="Check `federate status`."
                )
            if everything:
                used = {one.namespace for one in found if one.used_by}
                in_use = {f"namespace/{name}" for name in used}
                chosen = [one for one in found if not one.used_by and one.title not in in_use]
            else:
                chosen = choose(found, objects, namespace or "default", await served(member))
            if chosen and not (sure or as_json):
                confirm(f"{_table(chosen)}\nDelete these objects and their data?")
            await delete_retained(member, chosen)
            return chosen

    with report_errors(as_json):
        if bool(objects) == everything:
            raise WrongInputError(
                "nothing was deleted",
                why="specify either objects or --all",
                next_step="List the objects with `federate retained list`.",
            )
        deleted = asyncio.run(run())
        if as_json:
            print_json({"deleted": [one.to_json() for one in deleted]})
            return
        click.echo("\n".join(f"{one.title} was deleted in {cluster}." for one in deleted) or "No retained objects.")
