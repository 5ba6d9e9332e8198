"""What an application's federated objects would create in a cluster, and what else uses the application. Pure."""

import re
from collections.abc import Callable, Collection, Iterable

import orjson

from cluster.api.pod_references import optional_names
from cluster.data.applications.scheduling.expected_pods import expected_pods
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from federation.placement.dependencies import Reference, dependencies_of
from federation.placement.volumes.patterns import claims_of, is_service_workload, matches
from federation.placement.workloads import pod_template

_RELEASE = "meta.helm.sh/release-name"


def essential_pods(workload: Object) -> list[Object]:
    """Return each Pod that has claims of its own, or else one Pod. With fewer, the application does not run."""
    pods = expected_pods([workload], (), ()) if is_service_workload(workload) else []
    return pods if workload["spec"].get("volumeClaimTemplates") else pods[:1]


def replicas_of(workload: Object) -> list[Object]:
    """Return all Pods of a workload that runs more than its essential ones, or else none."""
    pods = expected_pods([workload], (), ()) if is_service_workload(workload) else []
    if len(pods) == len(essential_pods(workload)):
        return []
    return [{**pod, "metadata": pod["metadata"] | {"namespace": key_of(workload).namespace}} for pod in pods]


def essential_objects(workload: Object) -> list[Reference]:
    """Return the Secrets, ConfigMaps and ServiceAccount without which the workload's Pods do not start."""
    if not is_service_workload(workload) or (pod := pod_template(workload)) is None:
        return []
    optional = optional_names(pod["spec"])
    needed = (reference for reference in dependencies_of(workload) if reference.kind != "PersistentVolumeClaim")
    return [reference for reference in needed if reference.name not in optional]


def uses_application(
    workload: Object,
    followers: Collection[Object],
    services: Iterable[Object],
    claims: Collection[str],
    config_map: Callable[[str], Object | None],
) -> bool:
    """Return whether it shares a claim, a Secret or a Helm release with the application, or names its Service."""
    references = set(dependencies_of(workload))
    secrets = {entry for follower in followers for entry in dependencies_of(follower) if entry.kind == "Secret"}
    releases = {annotations_of(follower).get(_RELEASE) for follower in followers} - {None}
    if references & secrets or annotations_of(workload).get(_RELEASE) in releases:
        return True
    if any(matches(name, claims) for name in claims_of(workload)):
        return True
    labels = [labels_of(pod) for pod in map(pod_template, followers) if pod]
    selectors = ((name_of(service), service["spec"].get("selector")) for service in services)
    hosts = {
        name for name, selector in selectors if selector and any(selector.items() <= each.items() for each in labels)
    }
    hosts.update(map(name_of, followers))  # an operator names its Services after the object
    spec = (pod_template(workload) or {"spec": {}})["spec"]
    containers = (*(spec.get("initContainers") or ()), *(spec.get("containers") or ()))
    texts = [container.get(field) for container in containers for field in ("command", "args", "env")]
    texts += [(config_map(entry.name) or {}).get("data") for entry in references if entry.kind == "ConfigMap"]
    pattern = rf"(?<![a-z0-9-])({'|'.join(map(re.escape, sorted(hosts)))})(?![a-z0-9])"
    return bool(hosts) and re.search(pattern, orjson.dumps(texts).decode()) is not None
