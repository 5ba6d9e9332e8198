"""The objects that a drill or a preview creates in a member."""

from cluster.data.applications.finished_jobs import is_finished_job
from cluster.data.applications.workloads import pod_of
from cluster.machinery.objects import Key, Object, name_of
from federation.api.refs import Ref, group_of, ref_of
from federation.applications.state.data import ApplicationData
from federation.placement.dependencies import dependencies_of
from federation.placement.record import record_of
from federation.placement.rendering.overrides import override


def objects_after_failover(data: ApplicationData, key: Key, cluster: str) -> list[Object]:
    """Return what follows the data, the standby's other workloads, and what they need. Raises ValueError."""
    chosen: dict[Ref, Object] = {}
    for template in data.templates.list(key.namespace):
        if (stored := data.store.get(ref_of(template))) is None:
            continue
        record = record_of(stored)
        is_there = pod_of(template) is not None and any(assignment.cluster == cluster for assignment in record.clusters)
        if record.follows.schedule == key.name if record.follows else is_there:
            chosen[ref_of(template)] = template
    objects, pending = [], list(chosen.values())
    while pending:
        template = pending.pop()
        result = override(template, data.fleet.members[cluster], data.index.overrides_for(template), cluster)
        if result.fault:
            raise ValueError(f"{template['kind']} {name_of(template)}: {result.fault}")
        kept = {field: template["metadata"][field] for field in ("name", "namespace", "uid")}
        kept |= {field: result.obj["metadata"].get(field) or {} for field in ("labels", "annotations")}
        fields = {name: part for name, part in result.obj.items() if name != "status" or is_finished_job(template)}
        objects.append({**fields, "metadata": kept})
        for needed in dependencies_of(template):
            ref = Ref(group_of(needed.api_version), needed.kind, needed.namespace, needed.name)
            if ref not in chosen and ref.namespace and (found := data.templates.get(ref)) is not None:
                chosen[ref] = found
                pending.append(found)
    return sorted(objects, key=lambda obj: (obj["kind"], name_of(obj)))
