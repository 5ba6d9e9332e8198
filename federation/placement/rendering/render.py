"""Renders a template and its assignment into the object for one member. Pure."""

import hashlib

import orjson

from cluster.machinery.objects import Object, copy_object
from federation.placement.kind_rules import NO_PATHS, KindPaths, Path, write_into
from federation.placement.plans import Assignment
from federation.placement.rendering import member_owned
from federation.placement.secret_uses import NEEDED_IN, SECRET
from federation.placement.tenancy import allowed_clusters, quota_shares
from federation.placement.workloads import AUTOSCALER, JOB, QUOTA, STATEFUL_SET, group_kind, is_divided

APPLIED = "federation.hanse.io/applied"
"""Annotation: hash of the rendered object."""
MANAGED = "federation.hanse.io/managed"
"""Label, set to "true" on every object that the federation writes to a member."""
TEMPLATE_UID = "federation.hanse.io/template-uid"
"""Annotation: UID of the resource template."""


LEAST = "federation.hanse.io/least-replicas"
"""Annotation: the count that an autoscaled workload is scaled up to, once, before other copies are deleted."""
CARRIED = {
    ("", "Namespace"): (allowed_clusters.NAMES, allowed_clusters.SELECTOR),
    QUOTA: (quota_shares.SCOPE,),
    SECRET: (NEEDED_IN,),
}
"""Instructions for the federation that copies carry, so that a lost template can be recovered with them."""


def render(template: Object, assignment: Assignment, paths: KindPaths = NO_PATHS) -> Object:
    """
    Render the object for one member, before overrides and without the hash, which `with_hash` adds.

    If the assignment has no replica count, the field is omitted for the member's autoscaler to set. `paths` come from
    the KindRule.
    """
    rendered = copy_object(template)
    uid = (template.get("metadata") or {}).get("uid")
    member_owned.strip(rendered)
    write_into(rendered, paths, assignment.running)
    if is_divided(template):
        _set_share(rendered, assignment)
    _set_limits(rendered, assignment)
    metadata = rendered["metadata"]
    metadata.setdefault("labels", {})[MANAGED] = "true"
    if uid:
        metadata.setdefault("annotations", {})[TEMPLATE_UID] = uid
    if carried := carried_annotations(template):
        metadata.setdefault("annotations", {}).update(carried)
    if assignment.least is not None:
        metadata.setdefault("annotations", {})[LEAST] = str(assignment.least)
    return rendered


def carried_annotations(obj: Object) -> dict[str, str]:
    annotations = (obj.get("metadata") or {}).get("annotations") or {}
    return {key: annotations[key] for key in CARRIED.get(group_kind(obj), ()) if key in annotations}


def with_hash(rendered: Object) -> tuple[Object, str]:
    """Return a shallow copy of the object with its hash annotation, and the hash."""
    digest = hash_of(rendered)
    metadata = rendered.get("metadata") or {}
    annotations = {**(metadata.get("annotations") or {}), APPLIED: digest}
    return {**rendered, "metadata": {**metadata, "annotations": annotations}}, digest


def hash_of(obj: Object) -> str:
    """Return a 32-digit hex hash of the object, excluding the hash annotation itself."""
    metadata = obj.get("metadata") or {}
    if APPLIED in (metadata.get("annotations") or {}):
        annotations = {key: value for key, value in metadata["annotations"].items() if key != APPLIED}
        obj = {**obj, "metadata": {**metadata, "annotations": annotations}}
    return hashlib.blake2b(orjson.dumps(obj, option=orjson.OPT_SORT_KEYS), digest_size=16).hexdigest()


def replicas_path(template: Object, paths: KindPaths = NO_PATHS) -> Path:
    """Return the path of the kind's divisible replica count, or an empty path if it has none."""
    if paths.replicas:
        return paths.replicas
    return ("spec", "replicas") if is_divided(template) and group_kind(template) != JOB else ()


def _set_limits(rendered: Object, assignment: Assignment) -> None:
    """Set the cluster's share of a divided autoscaler or quota."""
    kind, spec = group_kind(rendered), rendered.get("spec") or {}
    if kind == AUTOSCALER and assignment.replicas is not None:
        _divide_scaling_steps(spec, assignment.replicas)
        spec["maxReplicas"], spec["minReplicas"] = assignment.replicas, assignment.minimum
    elif kind == QUOTA and assignment.hard:
        spec["hard"] = dict(assignment.hard)


def _divide_scaling_steps(spec: Object, share: int) -> None:
    """Divide the numbers of Pods in an autoscaler's behavior as its maxReplicas are. Each cluster gets at least one."""
    for rules in (spec.get("behavior") or {}).values():
        for policy in (rules or {}).get("policies") or ():
            if policy.get("type") == "Pods":
                policy["value"] = max(1, policy["value"] * share // max(share, spec.get("maxReplicas") or 1))


def _set_share(rendered: Object, assignment: Assignment) -> None:
    spec = rendered.setdefault("spec", {})
    field = "parallelism" if group_kind(rendered) == JOB else "replicas"
    if assignment.replicas is None:
        spec.pop(field, None)
        return
    spec[field] = assignment.running
    if assignment.completions is not None:
        spec["completions"] = assignment.completions
    if group_kind(rendered) == STATEFUL_SET and assignment.ordinal_start is not None:
        if assignment.ordinal_start:
            spec["ordinals"] = {**(spec.get("ordinals") or {}), "start": assignment.ordinal_start}
        else:
            spec.pop("ordinals", None)
