"""
A move ends when a Pod is ready on the volume's new node. If none can start there, the volume goes back, once. Pure.

The PersistentVolume holds that state, so the records keep a format that the previous release reads.
"""

import datetime as dt

from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import affinity_for, host_of_volume
from cluster.api.storage.replicas import MOVED_AT
from cluster.data.replicas.facts import Facts
from cluster.data.replicas.groups import Group
from cluster.machinery.objects import Object, annotations_of, controller_of, is_being_deleted, is_ready, name_of
from cluster.machinery.timestamps import format_time, parse_time

_FAILING, _SLOW = dt.timedelta(minutes=1), dt.timedelta(minutes=10)
"""How long a Pod gets that reports an error, and one that may only be pulling a large image."""
_NO_NODE = {"key": f"{LOCAL_PROVISIONER}/switching-back", "operator": "Exists"}
"""In the node affinity, it keeps the successors of deleted Pods from mounting the volume on the node that it leaves."""


def is_going_back(group: Group, facts: Facts) -> bool:
    host = facts.node(group.node).host
    return any(_is_barred(each.volume) for each in group.members if each.volume and host_of_volume(each.volume) == host)


def failure_to_start(group: Group, facts: Facts) -> str:
    """Return a sentence if the Pods have not started since the volumes came to their node, and probably will not."""
    times = [annotations_of(each.volume).get(MOVED_AT) for each in group.members if each.volume]
    if not any(times) or _has_arrived(group) or not all(map(controller_of, group.pods)):
        return ""
    try:
        moved = max(parse_time(time) for time in times if time)
    except ValueError:  # a person has edited the annotation
        return ""
    for pod in (pod for pod in group.pods if not is_being_deleted(pod)):
        state, age = _state(pod), facts.now - max(moved, parse_time(pod["metadata"]["creationTimestamp"]))
        if state and age >= (_SLOW if state == "ContainerCreating" else _FAILING):
            return f"Pod {name_of(pod)} has not started on node {group.node} ({state})."
    return ""


def _state(pod: Object) -> str:
    """Return why a container waits. One that runs may be recovering a database, so it gets any time."""
    if not pod["spec"].get("nodeName"):
        return "Unschedulable"
    status = pod.get("status") or {}
    entries = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    reasons = (((entry.get("state") or {}).get("waiting") or {}).get("reason") for entry in entries)
    return next((reason for reason in reasons if reason not in (None, "PodInitializing", "Fenced")), "")


def _has_arrived(group: Group) -> bool:
    return any(is_ready(pod) and pod["spec"].get("nodeName") == group.node for pod in group.pods)


def _is_barred(volume: Object) -> bool:
    return _NO_NODE in volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0].get("matchExpressions", ())


def volume_change(volume: Object, group: Group, facts: Facts, *, goes_back: bool) -> Object | None:
    """Return the patch with which the PersistentVolume follows its record and the Pods, if it needs one."""
    host, before = facts.node(group.node).host, host_of_volume(volume)
    was_barred, affinity = bool(before) and _is_barred(volume), affinity_for(host)
    if before != host:
        moved_at = None if was_barred else format_time(facts.now)
    elif goes_back != was_barred or (MOVED_AT in annotations_of(volume) and _has_arrived(group)):
        moved_at = None
        if goes_back:
            affinity["required"]["nodeSelectorTerms"][0]["matchExpressions"].append(dict(_NO_NODE))
    else:
        return None
    return {"metadata": {"annotations": {MOVED_AT: moved_at}}, "spec": {"nodeAffinity": affinity}}
