"""Warnings for the core, apps, batch, autoscaling and policy API groups."""

from collections.abc import Callable, Mapping

from cluster.api.warnings import node_labels
from cluster.api.warnings.addresses import of_address, of_network
from cluster.api.warnings.pods import of_claim_spec, of_pods
from cluster.api.warnings.secrets import of_secret
from cluster.machinery import names
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

_CLASS = "volume.beta.kubernetes.io/storage-class"
_CLASS_TEXT = 'deprecated since v1.8; use "storageClassName" attribute instead'
_MOUNT_OPTIONS = "volume.beta.kubernetes.io/mount-options"
_HINTS, _MODE = "service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"
_VOLUMES = {
    "cephfs": "cephfs: deprecated in v1.28, non-functional in v1.31+",
    "photonPersistentDisk": "photonPersistentDisk: deprecated in v1.11, non-functional in v1.16+",
    "scaleIO": "scaleIO: deprecated in v1.16, non-functional in v1.22+",
    "storageos": "storageOS: deprecated in v1.22, non-functional in v1.25+",
    "glusterfs": "glusterfs: deprecated in v1.25, non-functional in v1.26+",
    "rbd": "rbd: deprecated in v1.28, non-functional in v1.31+",
}
_CRON = "https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/"
_MANAGER_LABEL = "endpoints.kubernetes.io/managed-by"
_MOUNTABLE = "kubernetes.io/enforce-mountable-secrets"
_SURPRISING = "which can result in surprising behavior; a DNS label is recommended"


def _hostname(metadata: Object, used_in: str) -> list[str]:
    errors = names.dns_label(metadata.get("name") or "")
    return [f"metadata.name: this is used in {used_in}, {_SURPRISING}: [{' '.join(errors)}]"] if errors else []


def _pod(new: Object, old: Object | None) -> list[str]:
    if old is not None:
        return []
    metadata = new["metadata"]
    return _hostname(metadata, "the Pod's hostname") + of_pods("", metadata, new.get("spec") or {})


def _pod_status(new: Object, old: Object | None) -> list[str]:
    status = new.get("status") or {}
    warnings = []
    for field in ("podIPs", "hostIPs"):
        for index, address in enumerate(status.get(field) or ()):
            warnings += of_address(f"status.{field}[{index}].ip", address.get("ip") or "")
    return warnings


def _service_status(new: Object, old: Object | None) -> list[str]:
    ingresses = ((new.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    warnings = []
    for index, ingress in enumerate(ingresses):
        if ingress.get("ip"):
            warnings += of_address(f"status.loadBalancer.ingress[{index}]", ingress["ip"])
    return warnings


def _template(path: str, holder: Object) -> list[str]:
    template = holder.get("template") or {}
    return of_pods(f"{path}.", template.get("metadata") or {}, template.get("spec") or {})


def _generation_changed(new: Object, old: Object | None) -> bool:
    return old is None or new["metadata"].get("generation") != old["metadata"].get("generation")


def _workload(new: Object, old: Object | None) -> list[str]:
    return _template("spec.template", new.get("spec") or {}) if _generation_changed(new, old) else []


def _deployment(new: Object, old: Object | None) -> list[str]:
    warnings = _hostname(new["metadata"], "Pod names and hostnames") if old is None else []
    return warnings + _workload(new, old)


def _pod_template(new: Object, old: Object | None) -> list[str]:
    return _template("template", new) if _generation_changed(new, old) else []


def _stateful_set(new: Object, old: Object | None) -> list[str]:
    spec = new.get("spec") or {}
    warnings = _workload(new, old)
    for index, claim in enumerate(spec.get("volumeClaimTemplates") or ()):
        path = f"spec.volumeClaimTemplates[{index}]"
        warnings += of_claim_spec(path if old is None else f"{path}.Spec", claim.get("spec") or {})
    if (spec.get("revisionHistoryLimit") or 0) < 0:
        text = "a negative value retains all historical revisions; a value >= 0 is recommended"
        warnings.append(f"spec.revisionHistoryLimit: {text}")
    return warnings


def _job_spec(path: str, spec: Object) -> list[str]:
    warnings = []
    many = (spec.get("completions") or 0) > 100_000 and (spec.get("parallelism") or 0) > 10_000
    if many and spec.get("completionMode") == "Indexed":
        warnings.append(
            f"{path}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than "
            "10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
        )
    return warnings + _template(f"{path}.template", spec)


def _job(new: Object, old: Object | None) -> list[str]:
    warnings = _hostname(new["metadata"], "Pod names and hostnames") if old is None else []
    return warnings + (_job_spec("spec", new.get("spec") or {}) if _generation_changed(new, old) else [])


def _cron_job(new: Object, old: Object | None) -> list[str]:
    spec = new.get("spec") or {}
    warnings = _hostname(new["metadata"], "Pod names and hostnames") if old is None else []
    if _generation_changed(new, old):
        warnings += _job_spec("spec.jobTemplate.spec", (spec.get("jobTemplate") or {}).get("spec") or {})
    if old is not None and "TZ" in (spec.get("schedule") or ""):
        warnings.append(
            f"cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see {_CRON} for more details"
        )
    return warnings


def _service(new: Object, old: Object | None) -> list[str]:
    spec, annotations = new.get("spec") or {}, new["metadata"].get("annotations") or {}
    kind, headless = spec.get("type"), spec.get("type") == "ClusterIP" and spec.get("clusterIP") == "None"
    outer = spec.get("externalIPs") or ()
    warnings = []
    if _HINTS in annotations:
        warnings.append(f"annotation {_HINTS} is deprecated, please use {_MODE} instead")
    if spec.get("clusterIP") not in (None, "", "None"):
        for index, address in enumerate(spec.get("clusterIPs") or ()):
            warnings += of_address(f"spec.clusterIPs[{index}]", address)
    if headless:
        if spec.get("loadBalancerIP"):
            warnings.append("spec.loadBalancerIP is ignored for headless services")
        if outer:
            warnings.append("spec.externalIPs is ignored for headless services")
        if spec.get("sessionAffinity") != "None":
            warnings.append("spec.SessionAffinity is ignored for headless services")
    for index, address in enumerate(outer):
        warnings += of_address(f"spec.externalIPs[{index}]", address)
    if outer and not headless and kind != "ExternalName":
        warnings.append("spec.externalIPs is deprecated and may no longer be implemented in some clusters")
    if address := spec.get("loadBalancerIP"):
        warnings += of_address("spec.loadBalancerIP", address)
    for index, network in enumerate(spec.get("loadBalancerSourceRanges") or ()):
        warnings += of_network(f"spec.loadBalancerSourceRanges[{index}]", network)
    if kind == "ExternalName" and outer:
        warnings.append('spec.externalIPs is ignored when spec.type is "ExternalName"')
    if kind != "ExternalName" and spec.get("externalName"):
        warnings.append('spec.externalName is ignored when spec.type is not "ExternalName"')
    if spec.get("trafficDistribution") == "PreferClose":
        warnings.append('spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone"')
    return warnings


def _volume(new: Object, old: Object | None) -> list[str]:
    spec, annotations = new.get("spec") or {}, new["metadata"].get("annotations") or {}
    warnings = []
    if _CLASS in annotations:
        warnings.append(f"metadata.annotations[{_CLASS}]: {_CLASS_TEXT}")
    if _MOUNT_OPTIONS in annotations:
        text = 'deprecated since v1.31; use "mountOptions" attribute instead'
        warnings.append(f"metadata.annotations[{_MOUNT_OPTIONS}]: {text}")
    if spec.get("persistentVolumeReclaimPolicy") == "Recycle":
        warnings.append(
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. "
            "Instead, the recommended approach is to use dynamic provisioning."
        )
    terms = ((spec.get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ()
    warnings += node_labels.of_terms("spec.nodeAffinity.required.nodeSelectorTerms", terms)
    return warnings + [f"spec.{text}" for key, text in _VOLUMES.items() if spec.get(key) is not None]


def _claim(new: Object, old: Object | None) -> list[str]:
    noted = _CLASS in (new["metadata"].get("annotations") or {})
    warnings = [f"metadata.annotations[{_CLASS}]: {_CLASS_TEXT}"] if noted else []
    return warnings + of_claim_spec("spec", new.get("spec") or {})


def _quota(new: Object, old: Object | None) -> list[str]:
    hard = (new.get("spec") or {}).get("hard") or {}
    warnings: list[str] = []
    if old is not None:
        return warnings
    for resource in ("cpu", "memory", "storage", "ephemeral-storage"):
        bare = f"requests.{resource}" not in hard and resource in ("cpu", "memory")
        least, most = resource if bare else f"requests.{resource}", f"limits.{resource}"
        if least in hard and most in hard and Quantity.parse(hard[most]) < Quantity.parse(hard[least]):
            warnings.append(f"ResourceQuota {least} ({hard[least]}) should be less than {most} ({hard[most]})")
    return warnings


def _service_account(new: Object, old: Object | None) -> list[str]:
    noted = _MOUNTABLE in (new["metadata"].get("annotations") or {})
    if not noted or (old is not None and _MOUNTABLE in (old["metadata"].get("annotations") or {})):
        return []
    text = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"
    return [f"metadata.annotations[{_MOUNTABLE}]: {text}"]


def _endpoints_warnings(new: Object, old: Object | None) -> list[str]:
    warnings: list[str] = []
    if (new["metadata"].get("labels") or {}).get(_MANAGER_LABEL) == "endpoint-controller":
        return warnings
    for index, subset in enumerate(new.get("subsets") or ()):
        for field in ("addresses", "notReadyAddresses"):
            for location, address in enumerate(subset.get(field) or ()):
                warnings += of_address(f"subsets[{index}].{field}[{location}].ip", address["ip"])
    return warnings


def _secret(new: Object, old: Object | None) -> list[str]:
    return of_secret(new)


def _node(new: Object, old: Object | None) -> list[str]:
    spec, networks = new.get("spec") or {}, (new.get("spec") or {}).get("podCIDRs") or ()
    warnings = []
    if spec.get("configSource") is not None:
        warnings.append("spec.configSource: the feature is removed")
    if spec.get("externalID"):
        warnings.append("spec.externalID: this field is deprecated, and is unused by Kubernetes")
    for index, network in enumerate(networks):
        warnings += of_network(f"spec.podCIDRs[{index}]", network)
    return warnings


KINDS: Mapping[tuple[str, str], Callable[[Object, Object | None], list[str]]] = {
    ("", "Pod"): _pod,
    ("", "Pod/status"): _pod_status,
    ("", "Service/status"): _service_status,
    ("", "PodTemplate"): _pod_template,
    ("", "ReplicationController"): _deployment,
    ("", "Service"): _service,
    ("", "Secret"): _secret,
    ("", "Node"): _node,
    ("", "ResourceQuota"): _quota,
    ("", "ServiceAccount"): _service_account,
    ("", "Endpoints"): _endpoints_warnings,
    ("", "PersistentVolume"): _volume,
    ("", "PersistentVolumeClaim"): _claim,
    ("apps", "Deployment"): _deployment,
    ("apps", "ReplicaSet"): _deployment,
    ("apps", "StatefulSet"): _stateful_set,
    ("apps", "DaemonSet"): _workload,
    ("batch", "Job"): _job,
    ("batch", "CronJob"): _cron_job,
}
