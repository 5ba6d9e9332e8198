"""Decides whether a command plans, resumes or rolls back a move, and tells the operator what to do after an error."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cluster.client.rest import ApiClient
from federation.errors import FederateError, WrongInputError
from federation.migration.cutover.plan import plan_move
from federation.migration.cutover.record import Journal, MoveRecord, Request, Stage
from federation.migration.cutover.run import FAILURES, Cutover, RolledBack, describe
from federation.migration.cutover.site import Site
from federation.migration.cutover.transfer import Transfer
from federation.migration.promote import Refused

_ROLLING_BACK = (Stage.RETURNING, Stage.UNDOING)
_STATES = {
    Stage.STOPPING: "The application may be stopped. ",
    Stage.STARTING: "The source is stopped, and the target may have newer data. ",
    Stage.FINISHING: "The application runs in the target. ",
    Stage.RETURNING: "The application is stopped. ",
    Stage.UNDOING: "The application may be stopped. ",
}


def next_step(record: MoveRecord) -> str:
    state, rollback = _STATES.get(record.stage, ""), f"`federate migrate move {record.request.subject} --rollback`"
    if record.stage in _ROLLING_BACK:
        return f"{state}Finish the rollback with {rollback}. If {record.request.target} is lost, add --leave-data."
    undo = "" if record.stage == Stage.FINISHING else f", or undo it with {rollback}"
    return f"{state}Resume the move with `{record.request.command}`{undo}."


def other_move_error(record: MoveRecord) -> FederateError:
    why = f"namespace {record.request.namespace} has an unfinished move"
    return FederateError("nothing was changed", why=why, next_step=next_step(record))


@dataclass(frozen=True, slots=True)
class Operation:
    """Both methods raise FederateError, or one of FAILURES if nothing was changed."""

    federation: ApiClient
    connect: Callable[[str], ApiClient]
    request: Request
    transfer: Transfer
    seconds: float
    report: Callable[[str], None]

    def _cutover(self) -> Cutover:
        request = self.request
        source, target = (Site(name, request.namespace, self.connect) for name in (request.source, request.target))
        journal = Journal(self.federation, request.namespace)
        return Cutover(self.federation, journal, source, target, self.transfer, self.seconds, self.report)

    async def move(self, *, dry_run: bool = False) -> dict[str, Any]:
        """Return a summary. A dry run returns what blocks the move, instead of raising it."""
        cutover, request = self._cutover(), self.request
        summary: dict[str, Any] = {"blockers": [], "warnings": []}
        if (record := await cutover.journal.read()) is None:
            plan = await plan_move(self.federation, request, cutover.source, cutover.target)
            record, findings = plan.record, plan.findings
            summary = {"blockers": findings.blockers, "warnings": findings.warnings}
            for line in (*(plan.lines() if dry_run else ()), *(f"Warning: {text}." for text in findings.warnings)):
                self.report(line)
            if not dry_run:
                if findings.blockers:
                    raise Refused("; ".join(findings.blockers))
                await cutover.journal.write(record)
        elif dry_run or record.request != request or record.stage in _ROLLING_BACK:
            raise other_move_error(record)
        else:
            self.report(f"Resuming the move at the stage {record.stage}.")
        if not dry_run:
            await self._run(cutover)
        objects = list(map(str, record.objects))
        return {**summary, "objects": objects, "claims": record.claims.copied, "downtimeSeconds": cutover.downtime}

    async def _run(self, cutover: Cutover) -> None:
        what = f"the move from {self.request.source} to {self.request.target}"
        try:
            await cutover.run()
        except RolledBack as error:
            advice = "Fix the error and run the same command again."
            raise FederateError(f"{what} was rolled back", why=str(error), next_step=advice) from error
        except FAILURES as error:
            advice = next_step(cutover.journal.record)
            raise FederateError(f"{what} has not finished", why=describe(error), next_step=advice) from error

    async def roll_back(self) -> dict[str, Any]:
        cutover = self._cutover()
        if (record := await cutover.journal.read()) is None:
            raise WrongInputError(
                "nothing was rolled back",
                why=f"namespace {self.request.namespace} has no unfinished move",
                next_step="To undo a finished move, swap --from and --to.",
            )
        if record.request.subject != self.request.subject:
            raise other_move_error(record)
        try:
            await cutover.roll_back(leave_data=self.request.leave_data)
        except FAILURES as error:
            advice = next_step(cutover.journal.record)
            raise FederateError("the move was not rolled back", why=describe(error), next_step=advice) from error
        return {"objects": list(map(str, record.objects)), "rolledBack": True}
