"""The Pods that workloads create, the claims that they use, and the fields that stop them. Pure."""

import contextlib
import json
import re
from collections.abc import Collection, Iterable
from typing import Any

import msgspec

from cluster.api.quota import is_terminal
from cluster.data.errors import BackupError
from cluster.data.kinds import BEFORE_STOP, SESSION, STOPPED, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of

_SCALED = ("Deployment.apps", "StatefulSet.apps", "ReplicaSet.apps", "ReplicationController")
Switch = tuple[tuple[str, ...], Any]
"""The path of a field, and the value with which a workload runs no Pods."""
_WHEN_SCALED = ("spec", "persistentVolumeClaimRetentionPolicy", "whenScaled")
_RETAIN = (_WHEN_SCALED, "Retain")
_HELD = "held"


def stop_switch(workload: Object, node_label: str = STOPPED) -> Switch:
    """
    Return the switch that stops a built-in workload. Its path is empty for any other kind.

    A DaemonSet gets a selector for `node_label`, which no node has. Backups and federations each use their own label,
    so that one does not start what the other has stopped.
    """
    if (kind := kind_of(workload)) in _SCALED:
        return ("spec", "replicas"), 0
    if kind in ("Job.batch", "CronJob.batch"):
        return ("spec", "suspend"), True
    return (
        (("spec", "template", "spec", "nodeSelector", node_label), "true") if kind == "DaemonSet.apps" else ((), None)
    )


def is_switched(workload: Object, switch: Switch) -> bool:
    """Return whether the workload's field has the switch's value. A switch without a path counts as set."""
    path, value = switch
    return not path or bool(_value_at(workload, path) == value)


def can_stop(obj: Object) -> bool:
    return bool(stop_switch(obj)[0])


def pod_of(obj: Object) -> Object | None:
    """Return a Pod itself, or the Pod template of a workload."""
    if kind_of(obj) == "Pod":
        return obj
    if not can_stop(obj):
        return None
    template: Object = (obj["spec"]["jobTemplate"] if obj["kind"] == "CronJob" else obj)["spec"]["template"]
    return template


def effective_pod(obj: Object) -> Object:
    """Return `pod_of` without the volumes that a claim template of the same name replaces, or else an empty Pod."""
    if (pod := pod_of(obj)) is None:
        return {"spec": {}}
    replaced = set(map(name_of, obj["spec"].get("volumeClaimTemplates") or ()))
    volumes = [volume for volume in pod["spec"].get("volumes") or () if volume["name"] not in replaced]
    return {**pod, "spec": {**pod["spec"], "volumes": volumes}} if replaced else pod


def mounted_claims(pod: Object) -> dict[str, str]:
    """Return the claim of each volume that has one."""
    volumes = [volume for volume in pod["spec"].get("volumes") or () if volume.get("persistentVolumeClaim")]
    return {volume["name"]: volume["persistentVolumeClaim"]["claimName"] for volume in volumes}


def ephemeral_claims(obj: Object) -> dict[str, Object]:
    """Return the claim template of each ephemeral volume of a workload or a Pod."""
    volumes = (volume for volume in effective_pod(obj)["spec"].get("volumes") or () if volume.get("ephemeral"))
    return {each["name"]: template for each in volumes if (template := each["ephemeral"].get("volumeClaimTemplate"))}


def writable_claims(pod: Object) -> list[str]:
    """Return the claims of the Pod's volumes that are not read-only."""
    sources = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes") or ())
    return [source["claimName"] for source in sources if source and not source.get("readOnly")]


def replica_claims(obj: Object, claims: Collection[str]) -> list[dict[str, str]]:
    """Return, for each distinct Pod of a workload, those of these claims that it mounts, by volume name."""
    if pod_of(obj) is None:
        return []
    shared = {volume: claim for volume, claim in mounted_claims(effective_pod(obj)).items() if claim in claims}
    replicas: dict[str, dict[str, str]] = {}
    for template in obj["spec"].get("volumeClaimTemplates") or ():
        for claim in sorted(claims):
            if is_replica_claim(claim, f"{name_of(template)}-{name_of(obj)}"):
                replicas.setdefault(claim.rpartition("-")[2], dict(shared))[name_of(template)] = claim
    return list(replicas.values()) or ([shared] if shared else [])


def is_replica_claim(claim: str, prefix: str) -> bool:
    return re.fullmatch(rf"{re.escape(prefix)}-\d+", claim) is not None


def wanted_replicas(workload: Object) -> int:
    """Return the replicas that a workload has when no backup, restore or federation has stopped it."""
    if replicas := workload["spec"].get("replicas", 1):
        return int(replicas)
    previous = _previous(workload).get("replicas", 0) if is_stopped(workload) else 0
    with contextlib.suppress(msgspec.DecodeError):
        mark = annotations_of(workload).get(BEFORE_STOP, "")
        path, value = msgspec.json.decode(mark, type=tuple[list[str], int | None])
        previous = value if path == ["spec", "replicas"] else previous
    return previous if isinstance(previous, int) else 1


def is_scaled_away(claim: str, objects: Iterable[Object]) -> bool:
    """Return whether a claim is that of a replica which a running StatefulSet no longer has."""
    for obj in objects:
        templates = obj["spec"].get("volumeClaimTemplates") or () if kind_of(obj) == "StatefulSet.apps" else ()
        if any(is_replica_claim(claim, f"{name_of(template)}-{name_of(obj)}") for template in templates):
            ordinal = int(claim.rpartition("-")[2]) - (obj["spec"].get("ordinals") or {}).get("start", 0)
            return bool(replicas := wanted_replicas(obj)) and ordinal not in range(replicas)
    return False


def is_using(pod: Object, claims: Collection[str]) -> bool:
    """Return whether a Pod of the application can write to one of the claims, now or once it has started."""
    is_active = not is_terminal(pod) and SESSION not in labels_of(pod)
    return is_active and any(claim in claims for claim in mounted_claims(pod).values())


def deletes_claims_when_scaled(workload: Object) -> bool:
    return bool(_value_at(workload, _WHEN_SCALED) == "Delete")


def is_stopped(workload: Object) -> bool:
    """The annotation alone is not enough, because a rollback copies old annotations back from a ReplicaSet."""
    return STOPPED in annotations_of(workload) and is_switched(workload, stop_switch(workload))


def is_held(workload: Object) -> bool:
    """Return whether only the operation that has stopped a workload may start it."""
    return is_stopped(workload) and bool(_previous(workload).get(_HELD))


def stop_patch(workload: Object, *, hold: bool = False) -> Object:
    """Return the merge patch that stops a workload and records how to start it."""
    changes = [stop_switch(workload), *([_RETAIN] if deletes_claims_when_scaled(workload) else [])]
    previous = {path[-1]: _value_at(workload, path) for path, _ in changes}
    if is_stopped(workload):
        previous |= _previous(workload)
    return _patch(json.dumps(previous | ({_HELD: True} if hold else {})), changes)


def start_patch(workload: Object) -> Object:
    """Return the merge patch that undoes `stop_patch`. A value that was changed since then stays."""
    previous = _previous(workload)
    paths = [switch[0] for switch in (stop_switch(workload), _RETAIN) if switch[0] and is_switched(workload, switch)]
    return _patch(None, [(path, previous[path[-1]]) for path in paths if path[-1] in previous])


def _previous(workload: Object) -> Object:
    try:
        return dict(json.loads(annotations_of(workload).get(STOPPED, "{}")))
    except (ValueError, TypeError):
        raise BackupError(f"the annotation {STOPPED} of {title_of(workload)} is not a JSON object") from None


def _patch(annotation: str | None, changes: list[Switch]) -> Object:
    patch: Object = {"metadata": {"annotations": {STOPPED: annotation}}}
    for path, value in changes:
        parent = patch
        for key in path[:-1]:
            parent = parent.setdefault(key, {})
        parent[path[-1]] = value
    return patch


def _value_at(value: Any, path: tuple[str, ...]) -> Any:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value
