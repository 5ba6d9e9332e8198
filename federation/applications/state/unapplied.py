"""Finds the objects of an application that the cluster with its data does not have as the federation has them."""

from cluster.data.kinds import title_of
from cluster.machinery.objects import Key
from federation.api.refs import ref_of
from federation.applications.decisions.situation import Unapplied
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.placement.assignments import CONFLICT, FAILED
from federation.placement.members import Member
from federation.placement.reports import NO_REPORT, Report
from federation.placement.workloads import pod_template


def why_stuck(report: Report) -> str:
    """Return why the federation cannot write an object to a cluster, and so could not stop it there either."""
    return (report.message or report.state) if report.state in (CONFLICT, FAILED) else ""


def unapplied_objects(
    templates: Templates, store: PlacementStore, schedule: Key, member: Member | None
) -> list[Unapplied]:
    """Return those that follow the schedule. A conflict about an object without Pods does not endanger a failover."""
    if member is None:
        return []
    found = []
    for template in templates.list(schedule.namespace):
        stored = store.get(ref := ref_of(template))
        if stored is None or (stored["spec"].get("follows") or {}).get("schedule") != schedule.name:
            continue
        report = store.reports(stored).get(member.name, NO_REPORT)
        has_pods = pod_template(template) is not None or "rule" in stored["spec"]
        if not member.serves(template["apiVersion"], ref.kind):
            why = f"the cluster does not serve {ref.kind} in {template['apiVersion']}"
            found.append(Unapplied(title_of(template), why))
        elif (why := why_stuck(report)) and (has_pods or report.state == FAILED):
            found.append(Unapplied(title_of(template), why, has_pods))
    return found
