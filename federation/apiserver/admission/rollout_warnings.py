"""Warnings for writes whose effect a rollout holds back, or that have none."""

from collections.abc import Iterator

from cluster.apiserver.requests import DELETE, UPDATE, AdmissionRequest, ObjectReader
from cluster.machinery.objects import Object
from federation.api.refs import Ref, placement_key, placement_resource
from federation.api.resources import CLUSTER_PLACEMENTS, PLACEMENTS
from federation.placement.record import record_of
from federation.placement.rollout.phases import FAILED_PHASES, Phase
from federation.placement.rollout.requests import APPROVE, RETRY, requests_of, token_of
from federation.placement.rollout.revisions import content_of
from federation.placement.rollout.stages import REMAINING
from federation.placement.rollout.state import Rollout
from federation.placement.rollout.strategies import strategy_of

_POLICIES = ("PropagationPolicy", "ClusterPropagationPolicy")


def rollout_warnings(request: AdmissionRequest, reader: ObjectReader) -> Iterator[str]:
    resource = request.resource
    if request.operation == DELETE and resource.kind in _POLICIES:
        yield from _unfinished_rollouts(request, reader)
    elif request.operation == UPDATE and request.obj is not None and request.old is not None:
        ref = Ref(resource.group, resource.kind, request.namespace, request.name)
        placement = reader.get(placement_resource(ref), *placement_key(ref))
        if placement is not None and (placement["spec"].get("rollout") or {}).get("stages"):
            head = {"apiVersion": resource.api_version, "kind": resource.kind}
            yield from _held_change(placement, {**request.old, **head}, {**request.obj, **head})


def _unfinished_rollouts(request: AdmissionRequest, reader: ObjectReader) -> Iterator[str]:
    policy = f"{request.namespace}/{request.name}".lstrip("/")
    wide = () if request.namespace else reader.list(CLUSTER_PLACEMENTS)
    for placement in (*reader.list(PLACEMENTS, request.namespace), *wide):
        rollout, template = placement["spec"].get("rollout") or {}, placement["spec"]["template"]
        if rollout.get("stage") and rollout.get("policy") == policy:
            yield (
                f"the rollout of {template['kind']} {template['name']} has not passed stage {rollout['stage']}; "
                f"it stays there until the object changes or gets a new {RETRY} annotation"
            )


def _held_change(placement: Object, old: Object, new: Object) -> Iterator[str]:
    record, title = record_of(placement), f"{new['kind']} {new['metadata']['name']}"
    rollout, before, after = record.rollout or Rollout(), requests_of(old), requests_of(new)
    changed = content_of(old, record.paths) != content_of(new, record.paths)
    if changed and strategy_of(new).is_configuration:
        stages = ", ".join(name for name in rollout.stages if name != REMAINING)
        yield (
            f"{title} follows the stages of policy {rollout.policy} ({stages}); "
            "until a cluster's stage starts, all its Pods keep the old content"
        )
    if not changed and rollout.phase in FAILED_PHASES and before.retry == after.retry:
        yield f"the rollout of {title} is still {rollout.phase}: {rollout.message}"
    if after.approval not in ("", before.approval):
        if changed:
            yield f"{APPROVE}={after.approval} does not approve a change that is made together with it"
        elif rollout.phase == Phase.AWAITING_APPROVAL and not any(
            after.approves(rollout, stage) for stage in rollout.stages
        ):
            yield f"{APPROVE}={after.approval} is not for this rollout; use {token_of(rollout, rollout.stage)}"
