"""Asks the target whether it can run the objects of a move. It only reads, and sends dry runs."""

from collections.abc import Sequence
from dataclasses import replace

from cluster.api.pod_security import REFUSAL, level_of
from cluster.api.resources import NODES, by_kind
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.finished_jobs import is_finished_job
from cluster.data.applications.objects import cleaned
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.api.records.move_request import Request
from federation.api.refs import Ref, ref_of
from federation.api.resources import CLUSTER_OVERRIDE_POLICIES, OVERRIDE_POLICIES
from federation.applications.dry_runs.planned import Planned, federated
from federation.applications.dry_runs.prerequisites import copy_command
from federation.applications.dry_runs.refusals import Refusal
from federation.applications.dry_runs.target import ask
from federation.applications.members.site import Site
from federation.applications.operations.moves.findings import (
    Findings,
    check_controllers,
    check_existing,
    check_nodes,
    check_volumes,
)
from federation.applications.operations.moves.member_objects import MemberObjects, is_left_behind, read_existing
from federation.applications.operations.moves.policies import refs_of
from federation.applications.operations.moves.record import MoveRecord
from federation.applications.state.unapplied import why_stuck
from federation.migration.progress import read_placement
from federation.placement.dependencies import dependencies_of
from federation.placement.dropped_fields import allows_dropped_fields
from federation.placement.members import Member
from federation.placement.policies import override_policy_of, overrides_for
from federation.placement.reports import NO_REPORT

_CONTENT = ("spec", "rules", "subjects", "roleRef", "webhooks")


async def plan_templates(
    findings: Findings, federation: ApiClient, record: MoveRecord, target: Member
) -> list[Planned]:
    """Render the federated objects that move, and those that they need. Block a workload that cannot be stopped."""
    request, planned = record.request, list[Planned]()
    if not (refs := list(dict.fromkeys((*refs_of(record.templates.policies), *record.templates.followers)))):
        return []
    kinds = {(kind.group, kind.kind): kind for kind in (await preferred_resources(federation))[0]}
    listed = await list_all(federation, OVERRIDE_POLICIES, request.namespace)
    policies = list(map(override_policy_of, [*listed, *await list_all(federation, CLUSTER_OVERRIDE_POLICIES)]))
    for ref in refs:
        template = await get_or_none(federation, kinds[ref[:2]], ref.name, ref.namespace)
        if template is None or (placed := await read_placement(federation, ref)).record is None:
            continue
        if ref in record.workloads and (why := why_stuck(placed.reports.get(request.source, NO_REPORT))):
            findings.block(f"{ref} is not applied in {request.source}, so it cannot be stopped: {why}")
        planned.append(federated(template, placed.record, request.source, target, overrides_for(template, policies)))
        refs += [needed for each in dependencies_of(template) if (needed := Ref("", *each[1:])) not in refs]
    return planned


async def check_target(
    findings: Findings,
    target: Site,
    request: Request,
    objects: MemberObjects,
    claims: Sequence[Object] = (),
    templates: Sequence[Planned] = (),
) -> None:
    """`claims` are those that the move will create."""
    existing = await read_existing(target, request)
    check_existing(findings, objects, existing, target.name)
    replaced = {ref_of(obj) for obj in existing if is_left_behind(obj) and not is_finished_job(obj)}
    if why := (await target.workloads()).why_running(replaced):
        findings.block(f"{why} in {target.name}, and the move would replace it")
    if any(by_kind(obj["apiVersion"], obj["kind"]) is None for obj in objects.all):
        check_controllers(findings, objects, await target.served(), target.name)
    planned = [
        Planned(cleaned(obj, target.namespace, request.storage_classes), may_drop_fields=allows_dropped_fields(obj))
        for obj in (*claims, *(obj for obj in objects.all if obj["kind"] != CLAIMS.kind))
    ]
    for obj in (each.obj for each in planned if not each.ref.namespace):
        current = await target.find(obj)
        if current is not None and not all(json_equal(current.get(key), obj.get(key)) for key in _CONTENT):
            findings.warn(f"{ref_of(obj)} differs in {target.name}, and stays as it is there")
    planned += [replace(each, overwrites=each.overwrites or each.ref in replaced) for each in templates]
    gets_level = request.privileged and not level_of(await target.find_namespace())
    # The move's privileges decide whether its claims may bind existing volumes.
    for refusal in await ask(target.client, target.namespace, planned, may_bind_volumes=True):
        if gets_level and f'{REFUSAL} "baseline:' in refusal.message:
            continue  # the move labels the namespace, and then asks again
        report = findings.block if refusal.is_certain else findings.warn
        report(f"{target.name} {refusal.message}{_advice(refusal, request)}")
    wanted = [each.obj for each in planned]
    check_volumes(findings, wanted, await list_all(target.client, STORAGE_CLASSES), target.name)
    check_nodes(findings, wanted, await list_all(target.client, NODES), target.name)


def _advice(refusal: Refusal, request: Request) -> str:
    if refusal.missing is not None and refusal.missing.kind == STORAGE_CLASSES.kind:
        return f": create it, or use --storage-class {refusal.missing.name}=NEW"
    command = copy_command(refusal, request.source, request.target)
    options = [f"run `{command}`"] if command else []
    options += [f"use --exclude {refusal.subject.kind}"] if refusal.subject and not request.objects else []
    return f"; {', or '.join(options)}" if options else ""
