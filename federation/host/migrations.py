"""Runs promotions, moves and rebalancing for the command line, and converts their errors."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.fleet import Fleet, fleet
from federation.host.home import Home
from federation.host.kinds import find_kind, served
from federation.migration.move import Mover
from federation.migration.progress import Unfinished
from federation.migration.promote import Promoter, Refused
from federation.migration.rebalance import describe, rebalance as reschedule

ProgressCallback = Callable[[str], None]


async def promote(
    home: Home,
    objects: Sequence[str],
    cluster: str,
    *,
    namespace: str,
    dry_run: bool,
    seconds: int,
    report: ProgressCallback,
) -> dict[str, Any]:
    """Promote objects and return a summary, also for a dry run. Raises FederateError."""
    async with fleet(home, (cluster,)) as members:
        with _convert_errors(f"nothing was promoted from {cluster}"):
            promoter = Promoter(members.federation, cluster, members.member(cluster).client, report)
            plan = await promoter.plan(await _resolve_objects(members, objects), namespace)
            for line in plan.lines() if dry_run else ():
                report(line)
            if not dry_run:
                await promoter.execute(plan, seconds)
            return {"cluster": cluster, "objects": [str(obj.ref) for obj in plan.objects], "dryRun": dry_run}


async def move(
    home: Home,
    objects: Sequence[str],
    *,
    source: str,
    target: str,
    namespace: str,
    leave_data: bool,
    dry_run: bool,
    seconds: int,
    report: ProgressCallback,
) -> dict[str, Any]:
    """Move objects and return a summary, also for a dry run. Raises FederateError."""
    async with fleet(home, (source, target)) as members:
        with _convert_errors(f"nothing was moved from {source} to {target}"):
            phase = (members.clusters[target].get("status") or {}).get("phase") or "Pending"
            if phase != "Ready":
                raise Refused(f"{target} is {phase}")
            mover = Mover(members.federation, report)
            named = await _resolve_objects(members, objects)
            plan = await mover.plan(named, namespace, source, target, leave_data=leave_data)
            for line in plan.lines() if dry_run else ():
                report(line)
            if not dry_run:
                await mover.execute(plan, seconds)
            refs = [str(ref) for policy in plan.policies for ref in policy.refs]
            return {"from": source, "to": target, "objects": refs, "dryRun": dry_run}


async def rebalance(
    home: Home, objects: Sequence[str], *, namespace: str, seconds: int, report: ProgressCallback
) -> dict[str, Any]:
    """Reschedule objects and return their old and new placements. Raises FederateError."""
    async with client(home) as federation:
        with _convert_errors("not all objects were rescheduled"):
            named = await _kinds_and_names(federation, objects)
            try:
                done = await reschedule(federation, named, namespace, seconds)
            except Unfinished as error:
                raise Refused(str(error)) from error
        for result in done:
            report(f"{result.ref}: {describe(result)}")
        return {
            "objects": [
                {"object": str(outcome.ref), "before": outcome.before, "after": outcome.after} for outcome in done
            ]
        }


async def _resolve_objects(members: Fleet, objects: Sequence[str]) -> list[tuple[Resource, str]]:
    """Resolve KIND/NAME arguments against the federation API. Raises WrongInputError."""
    return await _kinds_and_names(members.federation, objects)


async def _kinds_and_names(federation: ApiClient, objects: Sequence[str]) -> list[tuple[Resource, str]]:
    """Parse KIND/NAME arguments. Raises WrongInputError."""
    kinds = await served(federation)
    pairs = []
    for obj in objects:
        kind, slash, name = obj.partition("/")
        if not slash or not name or "/" in name:
            raise WrongInputError(
                f"invalid object reference {obj!r}",
                why="expected KIND/NAME",
                next_step="Use a form such as deployment/web.",
            )
        pairs.append((find_kind(kind, kinds), name))
    return list(dict.fromkeys(pairs))


@contextlib.contextmanager
def _convert_errors(action: str) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        raise FederateError(
            action, why=str(error), next_step="Fix the error and run the same command again."
        ) from error
    except (ApiError, TimeoutError) as error:
        raise UnreachableError(
            action, why=str(error) or "the request timed out", next_step="Run the same command again to resume."
        ) from error
