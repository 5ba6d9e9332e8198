"""The ClusterRole rules that `Advisor` needs."""

from cluster.api.storage import replicas
from cluster.machinery.objects import Object

_WATCHED = {
    "": ["namespaces", "nodes", "persistentvolumeclaims", "persistentvolumes", "pods"],
    "apps": ["daemonsets"],
    "policy": ["poddisruptionbudgets"],
    "resource.k8s.io": ["deviceclasses", "resourceclaims", "resourceslices"],
    "storage.k8s.io": ["csidrivers", "csinodes", "csistoragecapacities", "storageclasses"],
}
RULES: list[Object] = [
    *({"apiGroups": [group], "resources": names, "verbs": ["list", "watch"]} for group, names in _WATCHED.items()),
    {"apiGroups": ["snapshot.storage.k8s.io"], "resources": ["volumesnapshotcontents"], "verbs": ["list"]},
    {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [replicas.NAME], "verbs": ["get"]},
    {"apiGroups": [""], "resources": ["events"], "verbs": ["create", "patch"]},
]
