"""The manifests of applications with several workloads. The workload `db` has the claim that scenarios look at."""

import base64
from collections.abc import Iterable, Mapping, Sequence

from cluster.api.resources import DAEMON_SETS, DEPLOYMENTS, ENDPOINTS, PODS, SECRETS, SERVICES, Resource
from cluster.api.storage.local_volumes import HOSTNAME
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Object, copy_object, name_of
from federation.api.resources import KIND_RULES, OVERRIDE_POLICIES, PROPAGATION_POLICIES
from tests.fakes.member.controllers import JOBS, STATEFUL_SETS
from tests.federations.simulated.data_copies import CLASS, DEFAULT_CLASS, REPLICATED_CLASS
from tests.federations.simulated.data_history import CREDENTIALS, POLICY, SCHEDULE
from tests.federations.simulated.data_machines import PRIMARY_SITE
from tests.federations.simulated.data_network import ZONE
from tests.federations.simulated.data_quorum import MEMBERS
from tests.federations.simulated.data_routes import HTTP_PORT, INGRESSES
from tests.federations.simulated.data_sites import NAMESPACE
from tests.federations.simulated.data_workloads import BUDGETS, CRON_JOBS, DATABASES

Manifest = tuple[Resource, Object]
_SELECTED = (SCHEDULES, SECRETS, CLAIMS, STATEFUL_SETS, DEPLOYMENTS, JOBS, CRON_JOBS)
_RULE = {"replicas": ".spec.instances", "health": "status.?readyInstances.orValue(0) >= replicas"}
DATABASE_RULE = KIND_RULES, {"spec": {"target": {"group": DATABASES.group, "kind": DATABASES.kind}, **_RULE}}


def in_namespace(kind: Resource, manifest: Object, namespace: str = NAMESPACE) -> Object:
    """Return the complete object."""
    metadata = {**manifest["metadata"], "namespace": namespace}
    return copy_object({"apiVersion": kind.api_version, "kind": kind.kind, **manifest, "metadata": metadata})


def storage(size: str = "1Gi") -> Object:
    """`protected` changes the class for a warm standby."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    return {**spec, "storageClassName": name_of(DEFAULT_CLASS)}


def _pod(name: str, claims: Iterable[str] = (), apart: Sequence[str] = (), near: Sequence[str] = ()) -> Object:
    spec: Object = {"containers": [{"name": name, "image": f"registry.test/{name}:1"}]}
    spec["volumes"] = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    for rule, others in (("podAntiAffinity", apart), ("podAffinity", near)):
        if terms := [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": other}}} for other in others]:
            spec.setdefault("affinity", {})[rule] = {"requiredDuringSchedulingIgnoredDuringExecution": terms}
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


def _replicated(name: str, replicas: int, **pod: Sequence[str]) -> Object:
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": _pod(name, **pod)}
    return {"metadata": {"name": name}, "spec": spec}


def stateful_set(
    name: str, replicas: int = 1, volumes: Sequence[str] = ("data",), when_scaled: str = "Retain", **pod: Sequence[str]
) -> Manifest:
    """`apart` and `near` name the workloads with whose Pods its own must not, or must, share a node."""
    manifest = _replicated(name, replicas, **pod)
    manifest["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": each}, "spec": storage()} for each in volumes]
    manifest["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenScaled": when_scaled, "whenDeleted": "Retain"}
    return STATEFUL_SETS, manifest


def add_replaced_volume(workload: Object) -> None:
    """Name a claim that does not exist, in a volume that the StatefulSet's claim template replaces."""
    pod = workload["spec"]["template"]["spec"]
    pod["volumes"] = [*pod.get("volumes", ()), {"name": "data", "persistentVolumeClaim": {"claimName": "unused"}}]


def quorum(name: str, members: int = 3) -> Manifest:
    """Return a database whose members need different nodes, and acknowledge writes while a majority runs."""
    kind, manifest = stateful_set(name, members, apart=[name])
    manifest["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": MEMBERS, "value": str(members)}]
    return kind, manifest


def node_agent(name: str) -> Manifest:
    """Return a workload that a drill cannot isolate."""
    spec = {"selector": {"matchLabels": {"app": name}}, "template": _pod(name)}
    spec["template"]["spec"]["hostNetwork"] = True
    return DAEMON_SETS, {"metadata": {"name": name}, "spec": spec}


def kernel_tuning() -> Object:
    """Return the fields of a Pod that changes a setting of its node's kernel before its program starts."""
    container = {"name": "sysctl", "image": "shell", "securityContext": {"privileged": True}}
    container["volumeMounts"] = [{"name": "sys", "mountPath": "/host-sys"}]
    return {"initContainers": [container], "volumes": [{"name": "sys", "hostPath": {"path": "/sys"}}]}


def budget(name: str, **spec: int | str) -> Manifest:
    """Return a PodDisruptionBudget for the workload, with `minAvailable` or `maxUnavailable`."""
    return BUDGETS, {"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"app": name}}, **spec}}


def service(name: str, published_port: int = 0) -> Manifest:
    """Return a Service for the workload. With a port, it is a LoadBalancer, and so has a published name."""
    spec = {"selector": {"app": name}, "ports": [{"port": published_port or HTTP_PORT}]}
    return SERVICES, {"metadata": {"name": name}, "spec": spec | ({"type": "LoadBalancer"} if published_port else {})}


def ingress(workloads: Mapping[str, str]) -> list[Manifest]:
    """Return an Ingress that leads from each path to a workload, and the Services for that."""
    paths = [
        {"path": path, "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": HTTP_PORT}}}}
        for path, name in workloads.items()
    ]
    spec = {"rules": [{"host": f"shop.{ZONE}", "http": {"paths": paths}}]}
    return [*map(service, dict.fromkeys(workloads.values())), (INGRESSES, {"metadata": {"name": "shop"}, "spec": spec})]


def is_published(objects: Iterable[Manifest]) -> bool:
    """Return whether one of the objects gets a name in the federation's zone."""
    return any(kind == INGRESSES or obj.get("spec", {}).get("type") == "LoadBalancer" for kind, obj in objects)


def deployment(name: str, replicas: int = 1, **pod: Sequence[str]) -> Manifest:
    """`claims` names those that its Pods mount."""
    return DEPLOYMENTS, _replicated(name, replicas, **pod)


def bare_pod(name: str, claims: Iterable[str]) -> Manifest:
    return PODS, {**_pod(name, claims), "metadata": {"name": name}}


def claim(name: str, size: str = "1Gi") -> Manifest:
    return CLAIMS, {"metadata": {"name": name}, "spec": storage(size)}


def shared_claim(name: str, size: str = "1Gi") -> Manifest:
    return CLAIMS, {"metadata": {"name": name}, "spec": {**storage(size), "accessModes": ["ReadWriteMany"]}}


def cloned(manifest: Manifest) -> Manifest:
    """Return the claim with a data source that no longer exists."""
    (kind, obj), source = manifest, {"kind": CLAIMS.kind, "name": "original"}
    return kind, {**obj, "spec": {**obj["spec"], "dataSource": source, "dataSourceRef": source}}


def outside_service(name: str) -> tuple[Manifest, Manifest]:
    """Return a Service without a selector, and the Endpoints that a person writes for it."""
    ports = [{"port": HTTP_PORT}]
    endpoints = {"metadata": {"name": name}, "subsets": [{"addresses": [{"ip": "192.0.2.7"}], "ports": ports}]}
    return (SERVICES, {"metadata": {"name": name}, "spec": {"ports": ports}}), (ENDPOINTS, endpoints)


def job(name: str, **pod: Sequence[str]) -> Manifest:
    template = _pod(name, **pod)
    template["spec"]["restartPolicy"] = "OnFailure"
    return JOBS, {"metadata": {"name": name}, "spec": {"template": template}}


def cron_job(name: str, minutes: int = 1, **pod: Sequence[str]) -> Manifest:
    spec = {"schedule": f"*/{minutes} * * * *", "jobTemplate": {"spec": job(name, **pod)[1]["spec"]}}
    return CRON_JOBS, {"metadata": {"name": name}, "spec": {**spec, "concurrencyPolicy": "Forbid"}}


def database(name: str, instances: int = 1, **pod: Sequence[str]) -> Manifest:
    """Its operator creates the same Pods and claims as for a StatefulSet."""
    spec = {"instances": instances, "pod": _pod(name, **pod)["spec"], "storage": storage()}
    return DATABASES, {"metadata": {"name": name}, "spec": spec}


def _replication(name: str) -> tuple[Object, Manifest]:
    """Return a policy's `replication` for a StatefulSet, and the override that makes its standbys copy the files."""
    selectors = {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name}]}
    variable = {"name": PRIMARY_SITE, "operator": "add", "value": "${data.cluster}"}
    rules = [{"variables": True, "overriders": {"env": [variable]}}]
    return selectors, (OVERRIDE_POLICIES, {"spec": {**selectors, "overrideRules": rules}})


def _without_primary(manifest: Manifest) -> Manifest:
    """Make a database accept no writes unless the override names its site, as the manual's example does."""
    kind, workload = manifest[0], copy_object(manifest[1])
    if kind == STATEFUL_SETS:
        container = workload["spec"]["template"]["spec"]["containers"][0]
        container["env"] = [*container.get("env", ()), {"name": PRIMARY_SITE, "value": "unknown"}]
    return kind, workload


def with_replicas(manifest: Manifest) -> Manifest:
    return with_instant_copies(manifest, REPLICATED_CLASS)


def with_instant_copies(manifest: Manifest, storage_class: Object = CLASS) -> Manifest:
    kind, spec = manifest[0], (copy := copy_object(manifest[1])).get("spec", {})
    claims = [template["spec"] for template in spec.get("volumeClaimTemplates", ())]
    for each in {CLAIMS: [spec], DATABASES: [spec.get("storage")]}.get(kind, claims):
        if each.get("storageClassName") != name_of(REPLICATED_CLASS):
            each["storageClassName"] = name_of(storage_class)
    return kind, copy


def protected(
    *workloads: Manifest,
    replicated: str = "",
    schedule: str = SCHEDULE["schedule"],
    unselected: Iterable[Resource] = (),
    **data: object,
) -> list[Manifest]:
    """
    Return the workloads with a policy, whose `failover.data` has `data`, and a BackupSchedule.

    `replicated` names a StatefulSet that has replicas in the standbys.
    """
    operated = [f"data-{name_of(manifest)}" for kind, manifest in workloads if kind == DATABASES]
    policy, kinds = copy_object(POLICY), [kind for kind in _SELECTED if kind not in unselected]
    kinds += [DATABASES] if operated else []
    policy["resourceSelectors"] = [{"apiVersion": kind.api_version, "kind": kind.kind} for kind in kinds]
    policy["failover"]["data"] |= data
    if replicated:
        policy["failover"]["data"]["replication"], override = _replication(replicated)
        workloads = (
            override,
            *(_without_primary(each) if name_of(each[1]) == replicated else each for each in workloads),
        )
    spec = {**SCHEDULE, "schedule": schedule}
    if operated:
        spec["claimTemplates"] = operated
    keys = dict.fromkeys(CREDENTIALS, base64.b64encode(b"secret").decode())
    return [
        (PROPAGATION_POLICIES, {"spec": policy}),
        (SECRETS, {"metadata": {"name": "repository"}, "data": keys}),
        *(map(with_instant_copies, workloads) if "warmStandby" in data else workloads),
        (SCHEDULES, {"spec": spec}),
    ]
