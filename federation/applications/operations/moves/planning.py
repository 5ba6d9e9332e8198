"""The first step of a Move. It trusts only the spec, and makes the plan itself."""

from collections.abc import Collection
from pathlib import PurePath

from msgspec.structs import replace

from cluster.data.kinds import WORKLOADS
from cluster.earlier_releases import for_releases_until
from cluster.machinery.objects import key_of
from cluster.waiting import Wait
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import Stage, Type
from federation.applications.operations.moves import journal
from federation.applications.operations.moves.groups import require_whole_group
from federation.applications.operations.moves.plan import plan_move
from federation.applications.operations.moves.policies import Mover, refs_of
from federation.applications.operations.moves.record import MoveRecord
from federation.applications.operations.moves.staging import Staging
from federation.applications.operations.moves.state import MoveState
from federation.applications.operations.table import DONE, Event, Outcome
from federation.migration.pinned_policies import title_of
from federation.migration.progress import read_placement
from federation.migration.promote import Refused
from federation.placement.policies import propagation_policy_of

_HAND_OVER_SECONDS = for_releases_until("0.2.0")(30.0)
_UNDONE_BY = for_releases_until("0.2.0")({Stage.STARTING: Stage.RETURNING, Stage.RETURNING: Stage.RETURNING})


async def plan(state: MoveState) -> Outcome:
    """Plan the move, lock its data and save the record. Raises Refused, Refusal, BackupError or ApiError."""
    context, request = state.context, state.request
    is_own = not context.operation.part_namespace  # the request of another part is derived from this one
    if is_own:
        _check_spec(state)
    if await _take_over_journal(state):
        return Outcome(Event.RESUMED)
    planned = await plan_move(context.federation, request, state.source, state.target)
    if planned.findings.blockers:
        raise Refused("; ".join(planned.findings.blockers))
    if is_own:
        await require_whole_group(context.federation, context.operation, planned.record)
    if state.is_tenant:
        await _require_own_policies(state, planned.record)
    await context.lock_data(planned.record.templates.schedules)
    await context.save(move=planned.record.encode(), source=request.source, target=request.target)
    if state.settings.repository:
        await Staging(state).open_repository()
    return DONE


@for_releases_until("0.2.0")
async def _take_over_journal(state: MoveState) -> bool:
    """Save the record and the stage of the move that `spec.move.resumes` names. Return whether it names one."""
    context, request = state.context, state.request
    earlier = await journal.read(context.federation, request.namespace)
    if not state.settings.resumes:
        if earlier:
            raise Refused(f"namespace {request.namespace} has an unfinished move: {earlier.request.command}")
        return False
    if not (earlier and earlier.journal_stage) or earlier.id != state.settings.resumes:
        raise Refused(f"namespace {request.namespace} has no unfinished move {state.settings.resumes}")
    if earlier.request != replace(request, privileged=False):
        raise Refused(f"the unfinished move has other arguments: {earlier.request.command}")
    stage = earlier.journal_stage
    if state.settings.rollback:
        require_undoable(stage, request.target)
        stage = _UNDONE_BY.get(stage, Stage.UNDOING)
    if not earlier.has_ended:
        await Wait(_HAND_OVER_SECONDS).last_obstacle(
            lambda: _cancel_pending_declare(state, earlier.templates.schedules)
        )
        await context.lock_data(earlier.templates.schedules, checks_origins=False)
    record = replace(earlier, request=request)
    await context.save(move=record.encode(), stage=stage, source=request.source, target=request.target)
    return True


@for_releases_until("0.2.0")
async def _cancel_pending_declare(state: MoveState, schedules: Collection[str]) -> bool:
    """
    Cancel the Declare that the journal's switch became, and return whether it still exists.

    Once it has switched, it waits for Pods that may never start.
    """
    for data in filter(None, map(state.context.data, schedules)):
        if data.operation is not None and data.operation.type == Type.DECLARE:
            if not data.is_busy:
                await state.context.cancel(data.operation)
            return True
    return False


async def _require_own_policies(state: MoveState, record: MoveRecord) -> None:
    """Raise Refused if a binding policy applies. The policies that a tenant's move writes cannot replace one."""
    federation = state.context.federation
    for ref in refs_of(record.templates.policies):
        placed = (await read_placement(federation, ref)).record
        policy = await Mover(federation).policy(placed.policy) if placed else None
        if policy and not key_of(policy).namespace and propagation_policy_of(policy).priority > 0:
            raise Refused(f"{title_of(policy)} places {ref}, so only an administrator can move it")


def require_undoable(stage: Stage | None, target: str) -> None:
    if stage == Stage.FINISHING:
        raise Refused(f"the application already runs in {target}: finish the move, and then move it back")


def _check_spec(state: MoveState) -> None:
    request, settings, namespace = state.request, state.settings, state.context.operation.key.namespace
    workloads = {resource.qualified for resource in WORKLOADS}
    is_directory = settings.repository is not None and not settings.repository.url.startswith("s3:")
    reserved = {
        "act on another namespace": (state.context.operation.spec.move or {}).get("namespace", namespace) != namespace,
        "move a whole namespace": not request.objects,
        "name an object that is not a built-in workload": {name.partition("/")[0] for name in request.objects}
        - workloads,
        "use a repository that is not in S3": is_directory,
        "take over the move of an earlier release": settings.resumes,
    }
    if state.is_tenant and (what := next((what for what, asked in reserved.items() if asked), "")):
        raise Refused(f"only an operation in namespace {SYSTEM_NAMESPACE} can {what}")
    if not request.source:
        raise Refused("spec.from is required")
    if settings.repository and is_directory and not PurePath(settings.repository.url).is_absolute():
        raise Refused("the repository's URL must begin with s3:, or be an absolute path")
    if settings.rollback and not settings.resumes:
        raise Refused("spec.move.rollback needs spec.move.resumes: to undo an operation, set its spec.cancel")
    if settings.resumes and state.context.operation.spec.group:
        raise Refused("spec.move.resumes and spec.group exclude each other")
    if request.mistake:
        raise Refused(request.mistake)
