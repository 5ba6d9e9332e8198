"""The first step of a Move. It trusts only the spec, and makes the plan itself."""

from pathlib import PurePath

from cluster.data.kinds import WORKLOADS
from cluster.machinery.objects import key_of
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.applications.operations.moves.groups import require_whole_group
from federation.applications.operations.moves.plan import plan_move
from federation.applications.operations.moves.policies import Mover, refs_of
from federation.applications.operations.moves.record import MoveRecord
from federation.applications.operations.moves.staging import Staging
from federation.applications.operations.moves.state import MoveState
from federation.applications.operations.table import DONE, Outcome
from federation.migration.pinned_policies import title_of
from federation.migration.progress import read_placement
from federation.migration.promote import Refused
from federation.placement.policies import propagation_policy_of


async def plan(state: MoveState) -> Outcome:
    """Plan the move, lock its data and save the record. Raises Refused, Refusal, BackupError or ApiError."""
    context, request = state.context, state.request
    is_own = not context.operation.part_namespace  # the request of another part is derived from this one
    if is_own:
        _check_spec(state)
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


async def _require_own_policies(state: MoveState, record: MoveRecord) -> None:
    """Raise Refused if a binding policy applies. The policies that a tenant's move writes cannot replace one."""
    federation = state.context.federation
    for ref in refs_of(record.templates.policies):
        placed = (await read_placement(federation, ref)).record
        policy = await Mover(federation).policy(placed.policy) if placed else None
        if policy and not key_of(policy).namespace and propagation_policy_of(policy).priority > 0:
            raise Refused(f"{title_of(policy)} places {ref}, so only an administrator can move it")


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
    }
    if state.is_tenant and (what := next((what for what, asked in reserved.items() if asked), "")):
        raise Refused(f"only an operation in namespace {SYSTEM_NAMESPACE} can {what}")
    if not request.source:
        raise Refused("spec.from is required")
    if settings.repository and is_directory and not PurePath(settings.repository.url).is_absolute():
        raise Refused("the repository's URL must begin with s3:, or be an absolute path")
    if request.mistake:
        raise Refused(request.mistake)
