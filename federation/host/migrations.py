"""Runs promotions, moves and rebalancing for the command line, and converts their errors."""

import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.data.errors import BackupError
from cluster.data.repositories.repository import PASSWORD, ClaimDirectory, Directory, Repository, parse_location
from cluster.machinery.objects import kind_name
from cluster.machinery.status_errors import ApiError
from federation.api.records.move_request import Request, Settings
from federation.applications.operations.moves.command import Command
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.fleet import fleet
from federation.host.home import Home
from federation.host.kinds import find_kind, served
from federation.host.lifecycle.choose import deployment_of
from federation.host.rebalance import describe, rebalance as reschedule
from federation.host.repository_password import repository_password
from federation.membership.fleet import Fleet
from federation.migration.progress import Unfinished
from federation.migration.promote import Promoter, Refused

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


@dataclass(frozen=True, kw_only=True, slots=True)
class MoveOptions:
    source: str
    target: str
    namespace: str
    with_data: bool
    leave_data: bool
    excluded: Sequence[str]
    storage_classes: Sequence[str]
    repository: str
    image: str
    privileged: bool
    rollback: bool
    dry_run: bool
    seconds: int


async def move(home: Home, objects: Sequence[str], options: MoveOptions, report: ProgressCallback) -> dict[str, Any]:
    """Move objects or a namespace and return a summary, also for a dry run. Raises FederateError."""
    source, target = options.source, options.target
    async with fleet(home, () if options.rollback else (source, target)) as members:
        with _convert_errors(f"nothing was moved from {source} to {target}"):
            request = await _request(members, await _resolve_objects(members, objects), options)
            repository = _repository(options.repository)
            if repository and isinstance(repository.location, Directory) and not deployment_of(home).sees_local_files:
                report(f"Warning: the federation cannot reach {repository.location}, and uses a temporary repository.")
                repository = None
            settings = Settings(image=options.image, timeout_seconds=options.seconds)
            command = Command(
                members.federation, lambda name: members.member(name).client, request, settings, repository, report
            )
            summary = await (command.roll_back() if options.rollback else command.move(dry_run=options.dry_run))
            return {"from": source, "to": target, **summary, "dryRun": options.dry_run}


def _invalid(why: str) -> WrongInputError:
    return WrongInputError("nothing was moved", why=why, next_step="See `federate migrate move --help`.")


async def _request(members: Fleet, named: Sequence[tuple[Resource, str]], options: MoveOptions) -> Request:
    """Check the arguments. Raises WrongInputError."""
    whole = next((name for resource, name in named if resource.qualified == "namespaces"), "")
    namespace = whole or options.namespace
    request = Request(
        source=options.source,
        target=options.target,
        namespace=namespace,
        objects=() if whole else tuple(f"{resource.qualified}/{name}" for resource, name in named),
        with_data=options.with_data,
        leave_data=options.leave_data,
        excluded=tuple(options.excluded),
        storage_classes={old: new for old, _, new in (text.partition("=") for text in options.storage_classes)},
        privileged=options.privileged,
    )
    mistakes = {
        "a namespace moves alone: do not name other objects": whole and len(named) > 1,
        f"--namespace differs from namespace/{whole}": options.namespace not in ("default", namespace),
        "--rollback has no dry run": options.rollback and options.dry_run,
        "--repository and --image need --with-data": (options.repository or options.image)
        and not (options.with_data or options.rollback),
    }
    if mistake := next((message for message, applies in mistakes.items() if applies), request.mistake):
        raise _invalid(mistake)
    kinds = await served(members.member(options.source).client) if options.excluded else []
    return replace(request, excluded=tuple(sorted(_excluded(text, kinds) for text in options.excluded)))


def _excluded(text: str, kinds: Sequence[Resource]) -> str:
    kind, slash, name = text.partition("/")
    try:
        resource = find_kind(kind, kinds)
    except WrongInputError as error:
        raise _invalid(f"cannot exclude {text!r}, because the source does not serve this kind") from error
    return kind_name(resource.group, resource.kind) + slash + name


def _repository(text: str) -> Repository | None:
    if not text:
        return None
    try:
        location = parse_location(text, os.environ)
    except BackupError as error:
        raise _invalid(error.why) from error
    if isinstance(location, ClaimDirectory):
        raise _invalid("--repository must be a directory or a bucket, which both clusters can use")
    if not (password := repository_password()):
        raise _invalid(f"--repository needs a password in the environment variable {PASSWORD}, or {PASSWORD}_FILE")
    return Repository(location, password)


async def rebalance(
    home: Home, objects: Sequence[str], *, namespace: str, seconds: int, leave_data: bool, report: ProgressCallback
) -> dict[str, Any]:
    """Reschedule objects and return their old and new placements. Raises FederateError."""
    async with client(home) as federation:
        with _convert_errors("not all objects were rescheduled"):
            named = await _kinds_and_names(federation, objects)
            try:
                done = await reschedule(federation, named, namespace, seconds, leave_data=leave_data)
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
    except (Refused, BackupError) as error:
        raise FederateError(
            action, why=str(error), next_step="Fix the error and run the same command again."
        ) from error
    except (ApiError, TimeoutError) as error:
        raise UnreachableError(
            action, why=str(error) or "the request timed out", next_step="Run the same command again to resume."
        ) from error
