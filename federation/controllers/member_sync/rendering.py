"""Renders a resource template into the object for one member. Pure."""

from collections.abc import Iterable
from dataclasses import replace

from cluster.data.applications.finished_jobs import without_pods
from cluster.data.backups.history.repeats import READS_CONFIRMATIONS
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import ApiError
from federation.applications.decisions.start_order import with_first_replicas
from federation.applications.decisions.stopping import as_stopped
from federation.controllers.member_sync.decide import Rendered
from federation.membership.retention.stateful_sets import with_claims_retained
from federation.placement.assignments import ClusterAssignment
from federation.placement.finished_jobs import shows_result
from federation.placement.kind_rules import value_at
from federation.placement.members import Member
from federation.placement.policies import OverridePolicy
from federation.placement.rendering.overrides import override
from federation.placement.rendering.render import (
    render,
    replicas_path,
    with_hash,
)
from federation.placement.rollout.override_patches import with_overrides_patch
from federation.placement.rollout.release import released_copy, released_overrides, released_template
from federation.placement.rollout.revisions import SnapshotLookup


def render_for_member(
    template: Object,
    part: ClusterAssignment,
    member: Member,
    policies: Iterable[OverridePolicy],
    snapshot: SnapshotLookup = lambda _: None,
) -> Rendered | None:
    """Render the member's version. Return None if the template is not the planned one, or a snapshot is missing."""
    if part.assignment is None or not _is_planned(template, part):
        return None
    released = released_template(template, part.release, snapshot)
    patch = released_overrides(template, part.release, snapshot)
    if released is None or patch is None:
        return None
    is_recorded = part.release.overrides is not None
    # The current overrides are written for the current template, and may not apply to an earlier revision.
    rendered = render(template if is_recorded else released, part.assignment, part.paths)
    result = override(rendered, member, policies, member.name if part.restore else part.data_cluster)
    if result.fault:
        return Rendered({}, "", result.fault)
    if is_recorded:
        rendered = render(released, part.assignment, part.paths)
        try:
            result = replace(result, obj=with_overrides_patch(result.obj, rendered, patch, part.paths))
        except ApiError:
            return Rendered({}, "", "the overrides of the cluster's revision no longer apply to it")
    result = replace(result, obj=released_copy(result.obj, part.release))
    if part.origin:
        spec = {**result.obj["spec"], "origin": part.origin, **(part.history or {})}
        spec.pop("drill", None)  # the standbys drill instead
        metadata = result.obj["metadata"] | {"annotations": annotations_of(result.obj) | {READS_CONFIRMATIONS: "true"}}
        result = replace(result, obj={**result.obj, "metadata": metadata, "spec": spec})
    if shows_result(template, part.assignment):
        result = replace(result, obj=without_pods(result.obj))
    elif part.stopped:
        result = replace(result, obj=as_stopped(result.obj, part.paths))
    elif part.stale_claims:
        result = replace(result, obj=with_first_replicas(result.obj, part.stale_claims))
    result = replace(result, obj=with_claims_retained(result.obj, template))
    path = replicas_path(template, part.paths)
    if part.assignment.replicas is not None or value_at(result.obj, path) is not None:
        path = ()
    if not path:
        return Rendered(*with_hash(result.obj), template=released)
    return Rendered(
        *with_hash(result.obj), autoscaled=path, initial=part.assignment.initial, least=part.assignment.least or 0
    )


def _is_planned(template: Object, part: ClusterAssignment) -> bool:
    metadata = template["metadata"]
    if metadata.get("uid") != part.uid or metadata.get("deletionTimestamp"):
        return False
    generation = metadata.get("generation")
    return generation is None or part.generation is None or generation == part.generation
