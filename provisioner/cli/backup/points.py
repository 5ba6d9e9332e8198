"""What `provision backup list`, `restore` and `delete` do with the recovery points that the nodes keep."""

import datetime as dt
import shlex
from collections.abc import Iterator
from typing import Any

from cluster.client.rest import ApiClient
from cluster.data.backups.backup import WARNING
from cluster.data.backups.going_back import PointPlan, plan_point
from cluster.data.points.finding import read_history
from cluster.data.points.history import History, Point
from cluster.data.points.restoring import delete_point, go_back
from cluster.data.points.series import is_replaced
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from cluster.machinery.timestamps import format_time
from cluster.wording import format_columns, printable
from provisioner.cli.backup.target import Connection, allow_only, connecting
from provisioner.cli.frame import confirm


def local_time(time: dt.datetime) -> str:
    return f"{time.astimezone():%Y-%m-%d %H:%M:%S %Z}"


def describe(point: Point) -> str:
    return f"{point.name}, which has the data of {local_time(point.time)}"


def summary(point: Point) -> Object:
    claims = {name: {"node": each.node, "time": format_time(each.time)} for name, each in point.claims.items()}
    return {"name": point.name, "time": format_time(point.time), "claims": claims, "earlier": point.earlier}


def listing(target: Connection) -> tuple[list[str], list[Object]]:
    """Return the lines and the JSON of a namespace's points. They are left out for a user who may not read them."""

    async def read(client: ApiClient) -> History:
        try:
            return await read_history(client, target.namespace)
        except Forbidden as error:
            return History(notes=[f"the recovery points are not listed: {error}"])

    history = target.run(read)
    points = history.points
    rows = [("POINT", "TIME", "CLAIMS", "NOTE"), *(_row(history, point) for point in points)]
    lines = format_columns(rows) if points else ["There are no recovery points."]
    return [*lines, *(f"Note that {note}." for note in history.notes)], list(map(summary, points))


def _row(history: History, point: Point) -> tuple[str, ...]:
    notes = ["replaced files"] * is_replaced(point.name)
    notes += [f"earlier files of {', '.join(point.earlier)}"] if point.earlier else []
    notes += [f"lacks {', '.join(lacking)}"] if (lacking := history.lacking(point)) else []
    return point.name, f"{point.time:%Y-%m-%d %H:%M:%S %Z}", str(len(point.claims)), "; ".join(notes)


def undo_command(namespace: str, previous: str, given: dict[str, Any]) -> str:
    def words() -> Iterator[str]:
        yield from ("provision", "backup", "restore", *filter(None, [given["name"]]), "--namespace", namespace)
        for option, key in (("--kubeconfig", "kubeconfig"), ("--as", "user")):
            yield from (option, str(given[key])) if given[key] else ()

    return shlex.join((*words(), "--backup", previous))


def report_plan(target: Connection, plan: PointPlan) -> None:
    target.report(f"Chose {describe(plan.point)}")
    for warning in plan.warnings:
        target.report(WARNING + warning)
    stops = f"stops {', '.join(plan.stopped)}, and " if plan.stopped else ""
    target.report(f"This {stops}replaces the files of these claims: {', '.join(plan.point.claims)}")
    target.report("Their current files first become a point named point-…-replaced, which is kept for seven days")


def restore_point(chosen: str, at: dt.datetime | None, given: dict[str, Any]) -> None:
    allow_only("with a recovery point", "chosen", "at", "claims", "overwrite", "repository", "cacert", "image")
    with connecting("the restore failed", given) as target:
        namespace = target.namespace
        plan = target.run(lambda client: plan_point(client, namespace, chosen, at, given["claims"]))
        report_plan(target, plan)
        point = plan.point
        question = printable(f"This takes namespace {namespace} back to {point.name}.")
        confirm(target.progress, question, sure=given["sure"], as_json=target.as_json)
        previous = target.run(lambda client: go_back(client, namespace, point, target.report))
        target.print_result(
            f"Restored {', '.join(point.claims)} from {point.name}.",
            f"To get the replaced files back, run: {(undo := undo_command(namespace, previous, given))}",
            point=summary(point),
            previous_data=previous,
            undo=undo,
        )


def purge_point(chosen: str, given: dict[str, Any], *, sure: bool) -> None:
    with connecting("cannot delete the point", given) as target:
        confirm(target.progress, f"This permanently deletes {chosen}.", sure=sure, as_json=target.as_json)
        notes = target.run(lambda client: delete_point(client, target.namespace, chosen))
        target.print_result(
            f"Deleted {chosen}.", *(f"Note that {note}." for note in notes), deleted=chosen, notes=notes
        )
