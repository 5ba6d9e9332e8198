"""What `federate migrate move` does: it plans, creates a DataOperation, and follows it."""

import asyncio
import base64
import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.applications.selection import list_all
from cluster.data.buckets.shared_keys import risk_of_lending
from cluster.data.repositories.repository import CA, Bucket, Repository
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.move_request import (
    ROLLBACK,
    ROLLBACK_LEAVING_DATA,
    RepositoryRef,
    Request,
    Settings,
    request_of,
    settings_of,
    spec_of,
)
from federation.api.records.operation import Operation, Result, Stage, Status, Type, objects_of_part, operation_of
from federation.api.records.state import Part
from federation.api.resources import DATA_OPERATIONS
from federation.applications.members.site import Site
from federation.applications.operations.moves.findings import Findings
from federation.applications.operations.moves.groups import parts_to_move
from federation.applications.operations.moves.plan import Plan, plan_move
from federation.applications.operations.moves.record import MoveRecord, record_of
from federation.applications.operations.moves.services import check_services
from federation.applications.operations.moves.staging import STAGING
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.migration.progress import POLL_SECONDS
from federation.migration.promote import Refused

_ROLLING_BACK = (Stage.RETURNING, Stage.UNDOING)
_STATES = {
    Stage.STOPPING: "The application may be stopped. ",
    Stage.STARTING: "The source is stopped, and the target may have newer data. ",
    Stage.FINISHING: "The application runs in the target. ",
    Stage.RETURNING: "The application is stopped. ",
    Stage.UNDOING: "The application may be stopped. ",
}
_ERRORS = 3
"""The failed attempts of one stage after which the command stops following."""


def _next_step(request: Request, stage: Stage | None) -> str:
    state = "" if request.keeps_running or stage is None else _STATES.get(stage, "")
    state += "The federation continues by itself. "
    rollback = f"`federate migrate move {request.subject} --rollback`"
    if stage in _ROLLING_BACK:
        return f"{state}Follow the rollback with {rollback}. If {request.target} is lost, add --leave-data."
    undo = "" if stage == Stage.FINISHING else f", or undo it with {rollback}"
    return f"{state}Follow the move with `{request.command}`{undo}."


def _other_move(request: Request, stage: Stage | None) -> FederateError:
    why = f"namespace {request.namespace} has an unfinished move"
    return FederateError("nothing was changed", why=why, next_step=_next_step(request, stage))


@dataclass(frozen=True, slots=True)
class Command:
    """Both methods raise FederateError, or Refused, BackupError or ApiError if nothing was changed."""

    federation: ApiClient
    connect: Callable[[str], ApiClient]
    request: Request
    settings: Settings
    repository: Repository | None
    report: Callable[[str], None]

    async def move(self, *, dry_run: bool = False) -> dict[str, Any]:
        """Return a summary. A dry run returns what blocks the move, instead of raising it."""
        request = self.request
        if operation := await self._unfinished():
            stage = operation.status.stage
            if dry_run or request_of(operation) != request or stage in _ROLLING_BACK:
                raise _other_move(request_of(operation), stage)
            self.report(f"Resuming the move at the stage {stage or Stage.PLANNING}.")
            await self._store_credentials(operation)
        else:
            source, target = (Site(name, request.namespace, self.connect) for name in (request.source, request.target))
            plan = await plan_move(self.federation, request, source, target)
            group = await parts_to_move(self.federation, plan.record)
            plans = [plan, *[await self._plan_part(part, plan.findings) for part in group]]
            moving = {ref for each in plans for ref in each.record.objects}
            await check_services(plan.findings, self.federation, moving, source, target)
            plan.findings.blockers += await self._lent_keys([request.namespace, *(part.namespace for part in group)])
            findings = {"blockers": plan.findings.blockers, "warnings": plan.findings.warnings}
            lines = [f"Namespace {part.namespace} moves too, because it is in the same group." for part in group]
            lines += [line for each in plans for line in each.lines() if dry_run]
            for line in (*lines, *(f"Warning: {text}." for text in findings["warnings"])):
                self.report(line)
            if dry_run:
                return _summary([each.record for each in plans], findings)
            if plan.findings.blockers:
                raise Refused("; ".join(plan.findings.blockers))
            return await self._finish(await self._create(plan.record.templates.origins, group), findings)
        return await self._finish(operation, {"blockers": [], "warnings": []})

    async def _lent_keys(self, namespaces: Sequence[str]) -> list[str]:
        """Return a blocker for each namespace whose users must not see the key, which its copy Pods get."""
        if self.repository is None or not isinstance(bucket := self.repository.location, Bucket):
            return []
        clients = [self.federation, *map(self.connect, (self.request.source, self.request.target))]
        risks = [await risk_of_lending(bucket, namespace, clients) for namespace in namespaces]
        return [f"{risk}: use a bucket and a key for only this move, or no --repository" for risk in risks if risk]

    async def _plan_part(self, part: Part, findings: Findings) -> Plan:
        """Plan another namespace of the group as the operation will, and add its findings."""
        objects = objects_of_part(part, self.request.objects)
        request = replace(self.request, namespace=part.namespace, objects=objects)
        source, target = (Site(name, part.namespace, self.connect) for name in (request.source, request.target))
        plan = await plan_move(self.federation, request, source, target)
        findings.blockers += [f"in namespace {part.namespace}, {text}" for text in plan.findings.blockers]
        findings.warnings += [f"in namespace {part.namespace}, {text}" for text in plan.findings.warnings]
        return plan

    async def _finish(self, operation: Operation, findings: dict[str, list[str]]) -> dict[str, Any]:
        what = f"the move from {self.request.source} to {self.request.target}"
        operation = await self._follow(operation, f"{what} has not finished")
        if operation.status.result == Result.ROLLED_BACK:
            advice = "Fix the error and run the same command again."
            raise FederateError(f"{what} was rolled back", why=operation.status.message, next_step=advice)
        if operation.status.result != Result.SUCCEEDED or not (records := _records_of(operation)):
            raise Refused(operation.status.message)
        return _summary(records, findings) | {"operation": "/".join(operation.key)}

    async def roll_back(self) -> dict[str, Any]:
        cancel = ROLLBACK_LEAVING_DATA if self.request.leave_data else ROLLBACK
        if (operation := await self._unfinished()) is None:
            raise WrongInputError(
                "nothing was rolled back",
                why=f"namespace {self.request.namespace} has no unfinished move",
                next_step="To undo a finished move, swap --from and --to.",
            )
        request, stage = request_of(operation), operation.status.stage
        if request.subject != self.request.subject:
            raise _other_move(request, stage)
        if stage == Stage.FINISHING:
            why = f"the application already runs in {request.target}: finish the move, and then move it back"
            raise FederateError("the move was not rolled back", why=why, next_step=_next_step(request, stage))
        await self._store_credentials(operation)
        namespace, name = operation.key
        await self.federation.patch(DATA_OPERATIONS, name, {"spec": {"cancel": cancel}}, namespace=namespace)
        operation = await self._follow(operation, "the move was not rolled back")
        if operation.status.result == Result.SUCCEEDED:
            advice = "To undo a finished move, swap --from and --to."
            raise FederateError("the move was not rolled back", why="it has just finished", next_step=advice)
        objects = [str(ref) for record in _records_of(operation) for ref in record.objects]
        return {"objects": objects, "rolledBack": True, "operation": "/".join(operation.key)}

    async def _unfinished(self) -> Operation | None:
        try:
            namespaces = {self.request.namespace, SYSTEM_NAMESPACE}
            listed = [obj for name in namespaces for obj in await list_all(self.federation, DATA_OPERATIONS, name)]
        except NotFound as error:
            advice = "Upgrade the federation, or use the `federate` of its own version."
            raise FederateError("nothing was moved", why="the federation is too old", next_step=advice) from error
        moves = [operation for operation in map(operation_of, listed) if operation.spec.type == Type.MOVE]
        return next(
            (move for move in moves if self.request.namespace in move.namespaces and not move.status.result), None
        )

    async def _create(self, replaces: tuple[str, ...], group: Sequence[Part]) -> Operation:
        name, settings = f"move-{secrets.token_hex(4)}", self.settings
        if self.repository:
            settings = replace(settings, repository=RepositoryRef(str(self.repository.location), name))
        spec = spec_of(self.request, settings) | ({"replaces": list(replaces)} if replaces else {})
        spec |= {"group": [part.as_json() for part in group]} if group else {}
        body = {"metadata": {"name": name, "namespace": SYSTEM_NAMESPACE}, "spec": spec}
        operation = operation_of(await self.federation.create(DATA_OPERATIONS, body))
        await self._store_credentials(operation)
        self.report(f"{operation.title} in {SYSTEM_NAMESPACE} runs the move, also if this command is interrupted.")
        return operation

    async def _store_credentials(self, operation: Operation) -> None:
        """Write the repository's keys to a Secret. Repeating the command replaces keys that have expired."""
        declared, repository = settings_of(operation).repository, self.repository
        if repository is None or declared != RepositoryRef(str(repository.location), operation.key.name):
            return
        values = repository.variables | ({CA: repository.ca} if repository.ca else {})
        head = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind}
        metadata: Object = {"name": operation.key.name, "namespace": operation.key.namespace}
        metadata["ownerReferences"] = [{**head, "name": operation.key.name, "uid": operation.uid}]
        metadata["labels"] = {STAGING: operation.uid}
        data = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}
        await self.federation.apply(SECRETS, secret, field_manager="federate")

    async def _follow(self, operation: Operation, what: str) -> Operation:
        """Print the log until the operation ends. Raises FederateError if it fails repeatedly, or nothing runs it."""
        key, request, seconds = operation.key, request_of(operation), self.settings.timeout_seconds
        printed = {record.request.namespace: record.logged for record in _records_of(operation)}
        first, entered, answered = _with_errors(operation), monotonic(), monotonic()
        while operation.status.result is None:
            await asyncio.sleep(POLL_SECONDS)
            try:
                operation = operation_of(await self.federation.get(DATA_OPERATIONS, key.name, namespace=key.namespace))
            except NotFound as error:
                advice = "See where the application runs with `federate get pods`."
                raise FederateError(what, why=f"{operation.title} was deleted", next_step=advice) from error
            except (ApiError, OSError) as error:
                if monotonic() - answered > seconds:
                    advice = _next_step(request, operation.status.stage)
                    raise UnreachableError(what, why=str(error) or "a request timed out", next_step=advice) from error
                continue
            status, answered = _with_errors(operation), monotonic()
            for record in _records_of(operation):
                name = record.request.namespace
                if (new := record.logged - printed.get(name, 0)) > 0:
                    for line in record.log[-new:]:
                        self.report(f"Namespace {name}: {line}" if operation.spec.group else line)
                    printed[name] = record.logged
            if status.stage != first.stage:
                if status.failure != first.failure and not operation.is_canceled and status.stage:
                    self.report(f"The move has failed: {status.failure}.")
                first, entered = replace(status, attempts=0), answered
            errors, is_late = status.attempts - first.attempts, answered - entered >= seconds
            if errors >= _ERRORS or (errors > 0 and is_late):
                raise FederateError(what, why=status.message, next_step=_next_step(request, status.stage))
            if is_late and not (status.stage or status.result):
                why = f"the federation's controller manager has not begun {operation.title}"
                raise UnreachableError(what, why=why, next_step=_next_step(request, None))
        return operation


def _records_of(operation: Operation) -> list[MoveRecord]:
    return list(filter(None, map(record_of, operation.parts())))


def _with_errors(operation: Operation) -> Status:
    """Return the status of the namespace whose step has failed most often."""
    return max((part.status for part in operation.parts()), key=lambda status: status.attempts)


def _summary(records: Sequence[MoveRecord], findings: dict[str, list[str]]) -> dict[str, Any]:
    """Summarize the move. The claims of a group's other namespaces are named as NAMESPACE/NAME."""
    objects, (own, *others) = [str(ref) for record in records for ref in record.objects], records
    if own.request.keeps_running:
        return {"objects": objects}
    claims = own.claims.copied + [f"{each.request.namespace}/{name}" for each in others for name in each.claims.copied]
    downtime = max((record.downtime for record in records if record.downtime is not None), default=None)
    return {**findings, "objects": objects, "claims": claims, "downtimeSeconds": downtime}
