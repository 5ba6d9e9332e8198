"""The identity of addon objects and the rule for pruning them, shared by the addon manager and `provision`."""

from typing import NamedTuple

from cluster.api import resources
from cluster.machinery.objects import Object

PRUNE_ANNOTATION = "hanse.io/prune"
HOLDS_DATA = frozenset(
    {("", "Namespace"), ("", "PersistentVolumeClaim"), ("", "PersistentVolume")}
    | {("apiextensions.k8s.io", "CustomResourceDefinition")}
)
"""Kinds whose deletion destroys data that no manifest has. They are pruned only if PRUNE_ANNOTATION is "true"."""


class AddonKey(NamedTuple):
    """The identity of an object across manifests. The API version is ignored."""

    group: str
    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"


def key_of(obj: Object) -> AddonKey:
    known = resources.by_kind(obj["apiVersion"], obj["kind"])
    namespaced = known is None or known.namespaced
    namespace = (obj["metadata"].get("namespace") or "default") if namespaced else ""
    return AddonKey(obj["apiVersion"].rpartition("/")[0], obj["kind"], namespace, obj["metadata"]["name"])


def is_protected(key: AddonKey, obj: Object) -> bool:
    """Return whether the object stays when it is removed from the manifests, because it may hold data."""
    requested = (obj["metadata"].get("annotations") or {}).get(PRUNE_ANNOTATION) == "true"
    return (key.group, key.kind) in HOLDS_DATA and not requested
