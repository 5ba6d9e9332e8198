"""
The Pods that an application runs, reduced to what decides where they can run. Pure.

They come from the workloads' templates, so a rollout or a stop does not change them.
"""

from collections.abc import Collection, Iterable, Iterator

from cluster.api.quota import is_terminal
from cluster.data.applications.claim_groups import SCHEDULING_FIELDS
from cluster.data.applications.objects import is_generated
from cluster.data.applications.workloads import can_stop, mounted_claims, pod_of, wanted_replicas
from cluster.data.kinds import SESSION, WORKLOADS
from cluster.machinery.objects import Object, labels_of, name_of

MAX_PODS = 300
_POD_FIELDS = (*SCHEDULING_FIELDS, "overhead", "resources", "priority", "preemptionPolicy")
_CONTAINER_FIELDS = ("name", "resources", "ports", "restartPolicy")
_STOPPED_SELECTORS = ("backup.hanse.io/stopped", "federation.hanse.io/stopped")
_WORKLOAD_KINDS = {(kind.api_version, kind.kind) for kind in WORKLOADS}


def expected_pods(workloads: Iterable[Object], pods: Iterable[Object], claims: Collection[str]) -> list[Object]:
    """
    Return a Pod for each replica of the workloads, and those of `pods` that no built-in workload has created.

    A Job, a CronJob or a DaemonSet counts as one Pod, if it mounts one of the claims. Pods with claims come first.
    """
    own = [obj for obj in workloads if can_stop(obj) and not is_generated(obj)]
    expected = [pod for obj in own for pod in _replicas(obj, claims)]
    expected += [reduced(pod) for pod in pods if _is_bare(pod)]
    return sorted(expected, key=lambda pod: (not mounts_any(pod, claims), name_of(pod)))[:MAX_PODS]


def needed_pods(pods: Iterable[Object]) -> list[Object]:
    """Return the expected Pods without those of Jobs, and without further replicas, which differ only in name."""
    lasting = (pod for pod in pods if pod["spec"].get("restartPolicy") != "Never")
    return list({repr((labels_of(pod), pod["spec"])): pod for pod in lasting}.values())


def reduced(pod: Object) -> Object:
    return _reduced(pod, name_of(pod), mounted_claims(pod))


def mounts_any(pod: Object, claims: Collection[str]) -> bool:
    return any(claim in claims for claim in mounted_claims(pod).values())


def _is_bare(pod: Object) -> bool:
    owners = pod["metadata"].get("ownerReferences") or ()
    has_workload = any((owner["apiVersion"], owner["kind"]) in _WORKLOAD_KINDS for owner in owners)
    return not (has_workload or is_terminal(pod) or SESSION in labels_of(pod))


def _replicas(workload: Object, claims: Collection[str]) -> Iterator[Object]:
    template, name, spec = pod_of(workload) or {}, name_of(workload), workload["spec"]
    if workload["kind"] in ("Job", "CronJob", "DaemonSet"):
        if mounts_any(template, claims):
            pod = _reduced(template, name, mounted_claims(template))
            pod["spec"] |= {} if workload["kind"] == "DaemonSet" else {"restartPolicy": "Never"}
            yield pod
        return
    start = (spec.get("ordinals") or {}).get("start", 0)
    for ordinal in range(start, start + min(wanted_replicas(workload), MAX_PODS)):
        own = {name_of(claim): f"{name_of(claim)}-{name}-{ordinal}" for claim in spec.get("volumeClaimTemplates") or ()}
        yield _reduced(template, f"{name}-{ordinal}", mounted_claims(template) | own)


def _reduced(pod: Object, name: str, claims: dict[str, str]) -> Object:
    """It has no environment, which may have secrets."""
    spec = {field: pod["spec"][field] for field in _POD_FIELDS if pod["spec"].get(field)}
    if selector := spec.get("nodeSelector"):
        spec["nodeSelector"] = {key: value for key, value in selector.items() if key not in _STOPPED_SELECTORS}
    for kind in ("containers", "initContainers"):
        containers = pod["spec"].get(kind) or ()
        spec[kind] = [{field: each[field] for field in _CONTAINER_FIELDS if each.get(field)} for each in containers]
    spec["volumes"] = [{"name": key, "persistentVolumeClaim": {"claimName": claim}} for key, claim in claims.items()]
    return {"metadata": {"name": name, "labels": labels_of(pod)}, "spec": spec}
