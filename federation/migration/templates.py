"""Converts a live object in a member to an equivalent resource template, if it can be promoted. Pure."""

from collections.abc import Iterable

from cluster.api.resources import Resource
from cluster.machinery.objects import Object, annotations_of, copy_object
from federation.member_copies.copies import item_of
from federation.placement.not_propagated import is_propagated, is_propagated_kind
from federation.placement.rendering import member_owned
from federation.placement.rendering.node_ports import keep_per_member
from federation.placement.rendering.render import MANAGED
from federation.placement.volumes.patterns import NEEDED_REPLICAS
from federation.placement.workloads import pod_template

FEDERATED = "it is already federated"


def promotion_obstacle(resource: Resource, live: Object) -> str:
    """Return why the object cannot be promoted, or an empty string if it can."""
    metadata = live["metadata"]
    if not is_propagated_kind(resource) or not is_propagated(live):
        return "the federation does not propagate it"
    if (metadata.get("labels") or {}).get(MANAGED) == "true":
        return FEDERATED
    if metadata.get("deletionTimestamp"):
        return "it is being deleted"
    owner = next(
        (reference for reference in metadata.get("ownerReferences") or () if reference.get("controller")), None
    )
    if owner is not None:
        return f"{owner.get('kind')} {owner.get('name')} controls it: promote the owner instead"
    return ""


def template_of(live: Object) -> Object:
    """Return the object without member-owned fields. `live` must include apiVersion, kind and managedFields."""
    template = copy_object(live)
    member_owned.strip(template)
    if (needed := annotations_of(live).get(NEEDED_REPLICAS)) is not None:
        # This one describes the workload. The federation's other annotations are commands, which no member may give.
        template["metadata"].setdefault("annotations", {})[NEEDED_REPLICAS] = needed
    life = (live.get("spec") or {}).get("ttlSecondsAfterFinished")
    if template["kind"] == "Job" and life is not None:
        template["spec"]["ttlSecondsAfterFinished"] = life  # now applies to the federated Job
    if template["kind"] == "PersistentVolumeClaim":
        # The member's volume controller set this field, so it appears user-specified.
        (template.get("spec") or {}).pop("volumeName", None)
    keep_per_member(template)
    return template


def with_present_fields(entries: Iterable[Object], template: Object) -> list[Object]:
    """
    Return entries of managedFields that own only what the template has.

    An apply that names a field which the template lacks would otherwise conflict with the field's owner in the member.
    """
    trimmed = ({**entry, "fieldsV1": _present(entry.get("fieldsV1") or {}, template)} for entry in entries)
    return [entry for entry in trimmed if entry["fieldsV1"]]


def _present(fields: Object, value: object) -> Object:
    present: Object = {}
    for key, below in fields.items():
        if key.startswith("f:"):
            part = value.get(key[2:]) if isinstance(value, dict) else None
        else:
            part = value if key == "." else item_of(value, key) if isinstance(value, list) else None
        if part is not None and ((kept := _present(below, part)) or not below):
            present[key] = kept
    return present


def selects(service: Object, workloads: Iterable[Object]) -> bool:
    """Return whether a Service selects the Pods of any of these workloads."""
    wanted = (service.get("spec") or {}).get("selector") or {}
    if not wanted:
        return False
    for workload in workloads:
        pod = pod_template(workload)
        labels = ((pod or {}).get("metadata") or {}).get("labels") or {}
        if pod is not None and all(labels.get(key) == value for key, value in wanted.items()):
            return True
    return False


def keeps_data(template: Object) -> bool:
    """Return whether the object's Pods use volumes whose data does not move with them."""
    spec = template.get("spec") or {}
    pod = pod_template(template) or {}
    volumes = (pod.get("spec") or {}).get("volumes") or ()
    return bool(spec.get("volumeClaimTemplates")) or any("persistentVolumeClaim" in volume for volume in volumes)
