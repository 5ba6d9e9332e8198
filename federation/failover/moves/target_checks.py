"""Asks the target whether it can run the objects of a move. It only reads, and sends dry runs."""

from collections.abc import Sequence

from cluster.api.resources import NODES, PODS, Resource
from cluster.backups.finished_jobs import is_finished_job
from cluster.backups.kinds import CLAIMS
from cluster.backups.objects import cleaned
from cluster.backups.selection import list_all
from cluster.backups.workloads import pod_of
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import AlreadyExists, BadRequest, Forbidden, Invalid
from federation.api.refs import ref_of
from federation.failover.members.site import Site
from federation.failover.moves.findings import (
    CLASS_KINDS,
    Findings,
    check_classes,
    check_existing,
    check_kinds,
    check_nodes,
)
from federation.failover.moves.member_objects import MemberObjects, is_left_behind, read_existing
from federation.failover.moves.record import Request
from federation.placement.dropped_fields import ALLOW, allows_dropped_fields, dropped_fields

_DRY_RUN = {"dryRun": "All"}
_CONTENT = ("spec", "rules", "subjects", "roleRef", "webhooks")


async def check_target(
    findings: Findings, target: Site, request: Request, objects: MemberObjects, claims: Sequence[Object] = ()
) -> None:
    """`claims` are those that the move will create."""
    served, existing = await target.served(), await read_existing(target, request)
    check_existing(findings, objects, existing, target.name)
    replaced = {ref_of(obj) for obj in existing if is_left_behind(obj) and not is_finished_job(obj)}
    if why := (await target.workloads()).why_running(replaced):
        findings.block(f"{why} in {target.name}, and the move would replace it")
    check_kinds(findings, objects, served, target.name)
    sources = [*claims, *(obj for obj in objects.all if obj["kind"] != CLAIMS.kind)]
    wanted = [cleaned(obj, target.namespace, request.storage_classes) for obj in sources]
    kinds = {resource.qualified: resource for resource in served.values() if resource.kind in CLASS_KINDS}
    classes = [obj for resource in kinds.values() for obj in await list_all(target.client, resource)]
    check_classes(findings, wanted, classes, target.name)
    check_nodes(findings, wanted, await list_all(target.client, NODES), target.name)
    has_namespace = await target.find_namespace() is not None
    for source, obj in zip(sources, wanted, strict=True):
        if (resource := served.get((obj["apiVersion"], obj["kind"]))) is None:
            continue
        if (current := await target.find(obj)) is None:
            dropped = await _try_creation(findings, target, resource, obj, has_namespace=has_namespace)
            if dropped and not allows_dropped_fields(source):
                fields = ", ".join(dropped)
                findings.block(f"{target.name} does not support {fields} of {ref_of(obj)}: annotate it {ALLOW}=true")
        elif not resource.namespaced and not all(json_equal(current.get(key), obj.get(key)) for key in _CONTENT):
            findings.warn(f"{ref_of(obj)} differs in {target.name}, and stays as it is there")
        if has_namespace:
            await _try_pod(findings, target, obj)


async def _try_creation(
    findings: Findings, target: Site, resource: Resource, obj: Object, *, has_namespace: bool
) -> list[str]:
    """Return the fields that the target drops. `default` stands in for a missing namespace, without its policies."""
    is_substitute = resource.namespaced and not has_namespace
    sent = {**obj, "metadata": {**obj["metadata"], "namespace": "default"}} if is_substitute else obj
    try:
        return dropped_fields(sent, await target.client.create(resource, sent, params=_DRY_RUN))
    except AlreadyExists:
        return []
    except (Invalid, BadRequest, Forbidden) as error:
        # Admission can depend on the namespace, and on objects that a dry run has not created.
        report = findings.block if isinstance(error, Invalid) else findings.warn
        report(f"{target.name} rejects {ref_of(obj)} in a dry run: {error}")
        return []


async def _try_pod(findings: Findings, target: Site, obj: Object) -> None:
    """Check a workload's Pod in a dry run, because Pod Security rejects only Pods. Ignore its other errors."""
    if (template := pod_of(obj)) is None:
        return
    spec = {key: value for key, value in template["spec"].items() if not key.startswith("serviceAccount")}
    claimed = [{"name": name_of(claim), "emptyDir": {}} for claim in obj["spec"].get("volumeClaimTemplates") or ()]
    pod = {"metadata": {"generateName": "move-"}, "spec": {**spec, "volumes": [*(spec.get("volumes") or ()), *claimed]}}
    try:
        await target.client.create(PODS, pod, namespace=target.namespace, params=_DRY_RUN)
    except (Invalid, BadRequest, Forbidden) as error:
        if "PodSecurity" in str(error):
            findings.block(f"{target.name} rejects the Pods of {ref_of(obj)}: {error}")
