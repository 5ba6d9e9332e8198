"""Plans a move, and finds what blocks it. It changes nothing."""

import base64
import secrets
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.rules import is_default_account
from cluster.data.applications.claim_groups import claim_groups
from cluster.data.applications.contents import ClaimSet
from cluster.data.applications.inventory import is_ordinary
from cluster.data.applications.objects import runs_pods
from cluster.data.applications.operated_claims import stale_claims
from cluster.data.applications.workloads import can_stop, is_using, replica_claims
from cluster.data.copies.pods.start import is_exclusive
from cluster.data.kinds import CLAIMS, STOPPED
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import NotFound
from cluster.waiting import Wait
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.move_request import Request
from federation.api.refs import Ref, ref_of
from federation.api.resources import CLUSTERS
from federation.applications.members.site import Site
from federation.applications.members.workloads import Workloads, is_ready
from federation.applications.operations.moves import privileges
from federation.applications.operations.moves.claims import has_volume
from federation.applications.operations.moves.findings import Findings, check_claims, check_identity, check_source
from federation.applications.operations.moves.member_objects import MemberObjects, read_moving
from federation.applications.operations.moves.policies import CHOOSE_DATA, Move, refs_of
from federation.applications.operations.moves.record import Claims, MoveRecord
from federation.applications.operations.moves.target_checks import check_target, plan_templates
from federation.applications.operations.moves.template_plan import TemplatePlanner
from federation.membership.retention.marks import CLAIM, is_managed, is_retained
from federation.membership.versions import why_outdated
from federation.migration.promote import Refused
from federation.placement.members import Member, member_of
from federation.placement.tenancy.allowed_clusters import allowed_clusters

_BACKUP_SECONDS = 120


@dataclass(frozen=True, slots=True)
class Plan:
    record: MoveRecord
    findings: Findings

    def lines(self) -> list[str]:
        record, request = self.record, self.record.request
        if request.keeps_running:
            return Move(request.source, request.target, record.templates.policies).lines()
        actions = dict.fromkeys(record.objects, f"copied to {request.target}")
        actions |= dict.fromkeys(record.workloads, f"stopped in {request.source}, then started in {request.target}")
        for name in record.claims.moved:
            files = "with" if name in record.claims.copied else "without"
            actions[Ref(*CLAIM, request.namespace, name)] = (
                f"copied {files} its files, and retained in {request.source}"
            )
        return [f"{ref}: {action}" for ref, action in actions.items()]


async def plan_move(federation: ApiClient, request: Request, source: Site, target: Site) -> Plan:
    """Raises Refused, BackupError or ApiError if there can be no plan."""
    findings = Findings()
    member = await check_clusters(findings, federation, request)
    planner = TemplatePlanner(federation, request, findings)
    if request.keeps_running:
        templates = await planner.plan_policies()
        return Plan(MoveRecord(secrets.token_hex(4), request, tuple(refs_of(templates.policies)), templates), findings)
    if await source.find_namespace() is None:
        raise Refused(f"{source.name} has no namespace {request.namespace}")
    running = await _between_backups(source)
    templates = await planner.plan(member)
    objects = await read_moving(source, request, (*refs_of(templates.policies), *templates.followers))
    if objects.unread:
        findings.warn(f"{source.name} cannot list {objects.unread}, so any such objects stay there")
    own = [ref_of(obj) for obj in objects.all if not is_default_account(obj)]
    refs = [*refs_of(templates.policies), *templates.followers, *own]
    if not any(ref.namespace for ref in refs):
        raise Refused(f"namespace {request.namespace} in {source.name} is empty, or has already moved")
    claims = await source.claims()
    workloads = (*templates.stopped, *(ref_of(obj) for obj in objects.namespaced if can_stop(obj) and runs_pods(obj)))
    record = MoveRecord(
        id=secrets.token_hex(4),
        request=request,
        objects=tuple(refs),
        templates=templates,
        claims=_plan_claims(request, refs, planner.application_claims(), running, claims, await target.claims()),
        workloads=workloads,
        awaited=tuple(ref_of(workload) for workload in running.among(workloads) if is_ready(workload)),
        privileged=await privileges.check(findings, federation, source, target, request, objects),
    )
    if record.claims.moved and not (request.with_data or request.leave_data):
        findings.block(f"namespace {request.namespace} has PersistentVolumeClaims: {CHOOSE_DATA}")
    if why := running.why_unreadable(record.claims.copied):
        findings.block(f"in {source.name}, {why}")
    planner.check_operated_claims(record.claims.staying)
    check_source(findings, record, running)
    check_claims(findings, record, claims, await target.workloads())
    check_identity(findings, objects, await _authority(source))
    created = [claims[name] for name in record.claims.moved if name not in record.claims.existing]
    rendered = await plan_templates(findings, federation, record, member)
    await check_target(findings, target, request, objects, created, rendered)
    return Plan(record, findings)


async def _between_backups(source: Site) -> Workloads:
    """Return the workloads once no backup has stopped them, which would hide their replicas and their readiness."""
    wait, stopped = Wait(_BACKUP_SECONDS), set[Ref]()
    while True:
        running = await source.workloads()
        now = {ref for ref, workload in running.by_ref.items() if STOPPED in annotations_of(workload)}
        stopped |= now
        is_starting = any(each["spec"].get("replicas") and not is_ready(each) for each in running.among(stopped))
        if not ((now or is_starting) and await wait.pause()):
            return running


async def check_clusters(findings: Findings, federation: ApiClient, request: Request) -> Member:
    """Return the target."""
    if request.source == request.target:
        raise Refused(f"the source and target are both {request.source}")
    if not request.keeps_running and request.namespace in (
        SYSTEM_NAMESPACE,
        "kube-system",
        "kube-public",
        "kube-node-lease",
        "kube-deleted",
    ):
        raise Refused(f"namespace {request.namespace} belongs to its cluster")
    clusters = [await federation.get(CLUSTERS, name) for name in (request.source, request.target)]
    if not request.keeps_running and (why := next(filter(None, map(why_outdated, clusters)), "")):
        raise Refused(why)
    source, target = map(member_of, clusters)
    for member in (target,) if request.keeps_running else (source, target):
        if not member.ready:
            raise Refused(f"{member.name} is {member.phase}")
    if not request.keeps_running and source.version.split(".")[:2] != target.version.split(".")[:2]:
        findings.warn(f"{source.name} runs Kubernetes {source.version}, and {target.name} runs {target.version}")
    await require_allowed(federation, request)  # not even a dry run may send the objects there
    return target


async def require_allowed(federation: ApiClient, request: Request) -> None:
    """Raise Refused unless the namespace may use the target."""
    target = member_of(await federation.get(CLUSTERS, request.target))
    try:
        allowed = allowed_clusters(await federation.get(NAMESPACES, request.namespace))
    except NotFound:
        return
    except ValueError as error:
        raise Refused(f"in namespace {request.namespace}, the {error}") from error
    if allowed is not None and not allowed.matches(target):
        raise Refused(f"{target.name} is not an allowed cluster of namespace {request.namespace}")


async def _authority(site: Site) -> str:
    metadata = {"name": "kube-root-ca.crt", "namespace": site.namespace}
    published = await site.find({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}) or {}
    return base64.b64encode((published.get("data") or {}).get("ca.crt", "").encode()).decode()


def _claims_of(refs: Sequence[Ref], running: Workloads, claims: Mapping[str, Object]) -> set[str]:
    """Return the claims among these objects, and those of their Pods."""
    replicas = [replica for workload in running.among(refs) for replica in replica_claims(workload, claims)]
    named = {ref.name for ref in refs if ref.kind == CLAIMS.kind and ref.name in claims}
    return named | {name for replica in replicas for name in replica.values()}


def _plan_claims(
    request: Request,
    refs: Sequence[Ref],
    protected: set[str],
    running: Workloads,
    claims: Mapping[str, Object],
    there: Mapping[str, Object],
) -> Claims:
    """`protected` are the applications' claims. A former cluster has not retained those that no object names."""
    named = _claims_of(refs, running, claims)
    unnamed = protected.intersection(claims) - named
    moved = [name for name in sorted(named | unnamed) if not request.excludes(ref_of(claims[name]))]
    copied = [claims[name] for name in moved if request.with_data and has_volume(claims[name])]
    taken = [there[name] for name in moved if name in there]
    left = [claim for claim in taken if is_retained(claim) or name_of(claim) in unnamed]
    stale = [name_of(claim) for claim in left if request.with_data and not is_managed(claim)]
    adoptable = stale_claims(there.values(), copied, ClaimSet(tuple(moved)))
    stale += [name_of(claim) for claim in adoptable if is_retained(claim) and claim not in taken]
    return Claims(
        moved=tuple(moved),
        groups=tuple(claim_groups(copied, running.active, running.among(refs))),
        staying=tuple(sorted(claims.keys() - moved)),
        stale=tuple(stale),
        existing=tuple(name for name in map(name_of, taken) if name not in stale),
        exclusive=any(map(is_exclusive, copied)),
        uids={name_of(claim): claim["metadata"]["uid"] for claim in copied},
    )


def change_since_plan(
    record: MoveRecord,
    objects: MemberObjects,
    running: Workloads,
    claims: Mapping[str, Object],
    spawned: Collection[str],
) -> str:
    """
    Return why the stopped source differs from the plan in a way that would lose data, or an empty string.

    `spawned` are the claims that have joined a protected application because its programs have created them.
    """
    for obj in objects.namespaced:
        if runs_pods(obj) and ref_of(obj) not in record.workloads:
            return f"{ref_of(obj)} was created during the move"
    if record.request.with_data and record.templates.schedules:
        for name in sorted(claims.keys() - record.claims.moved):
            is_joining = name not in record.claims.staying and is_ordinary(claims[name]) and running.spawned([name])
            if (name in spawned or is_joining) and not record.request.excludes(ref_of(claims[name])):
                return f"a program has added claim {name} during the move; repeat the move to take it along"
    needed = _claims_of([*record.workloads, *map(ref_of, objects.namespaced)], running, claims)
    needed |= claims.keys() & record.claims.moved
    for name in sorted(needed - {*record.claims.copied, *record.claims.staying}):
        if record.request.with_data and has_volume(claims[name]):
            return f"claim {name} got its volume during the move"
    return why_still_used(record, running)


def why_still_used(record: MoveRecord, running: Workloads) -> str:
    """Return why the application or its data may be in use in a cluster, or an empty string."""
    for pod in running.active:
        if is_using(pod, record.claims.copied):
            return f"{ref_of(pod)} uses a claim that moves"
    return running.why_running(record.workloads)
