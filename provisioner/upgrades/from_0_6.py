"""The conversions for a cluster of Hanse 0.6.0, whose workloads may need more than today's Pod Security level."""

from collections.abc import Sequence
from functools import partial

from cluster.api import resources
from cluster.api.pod_security import ALLOW_PRIVILEGED, level_of
from cluster.api.validation.pods.security_standards import violations
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import pod_of
from cluster.data.kinds import SESSION
from cluster.data.leases import federation_trust
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.version import PREVIOUS, VERSION
from cluster.wording import printable
from inventory.model import ClusterSpec
from inventory.settings.control_plane import pod_security_of
from provisioner.upgrades.change import Change

LABELLED = "hanse.io/namespaces-labelled"
"""Annotation of kube-system after the upgrade. A snapshot from before it lacks the annotation, and the labels."""
KINDS = (
    *("namespaces", "pods", "replicationcontrollers", "jobs.batch", "cronjobs.batch"),
    *("deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps"),
)
"""What `privileged_namespaces` reads."""


async def mark_labelled(client: ApiClient, *, is_labelled: bool) -> None:
    """Record in the cluster whether its namespaces have the labels that the new level needs. Raises ApiError."""
    patch = {"metadata": {"annotations": {LABELLED: "true" if is_labelled else None}}}
    await client.patch(resources.NAMESPACES, "kube-system", patch, patch_type="merge")


async def changes(client: ApiClient, before: ClusterSpec, after: ClusterSpec) -> list[Change]:
    """Return the labels that the upgrade has set, if a snapshot from before it has been restored. Raises ApiError."""
    if pod_security_of(before) == pod_security_of(after):
        return []
    if LABELLED in annotations_of(await client.get(resources.NAMESPACES, "kube-system")):
        return []
    objects = [obj for kind in KINDS for obj in await list_all(client, resources.named(kind))]
    labels = [
        Change(
            printable(f"allow privileged Pods in namespace {name} again, because {reason}"),
            partial(client.patch, resources.NAMESPACES, name, ALLOW_PRIVILEGED, patch_type="merge"),
        )
        for name, reason in privileged_namespaces(before, after, objects).items()
    ]
    return [
        *labels,
        Change("mark the namespaces as labelled", partial(mark_labelled, client, is_labelled=True)),
    ]


async def object_warnings(client: ApiClient) -> list[str]:
    """Warn a member about its federation, whose version it cannot know: no earlier release has recorded that."""
    namespace = await get_or_none(client, resources.NAMESPACES, federation_trust.NAMESPACE)
    if namespace is None or federation_trust.FEDERATION_ID not in annotations_of(namespace):
        return []
    return [
        f"the cluster is a member of a federation, and Hanse {VERSION} does not work with one that is older than "
        f"{PREVIOUS}. Unless you know that it is not, run `federate upgrade` first"
    ]


def privileged_namespaces(before: ClusterSpec, after: ClusterSpec, objects: Sequence[Object]) -> dict[str, str]:
    """
    Return the namespaces that need the level `privileged`, each with a reason.

    Templates count even without a Pod, because a CronJob or a workload at zero replicas must be able to start again.
    """
    old, new = pod_security_of(before), pod_security_of(after)
    if new is None or new.enforce == (old.enforce if old else "privileged"):
        return {}
    open_to_all = {"kube-system", *new.exempt_namespaces}
    unlabelled = {name_of(obj) for obj in objects if obj["kind"] == "Namespace" and not level_of(obj)} - open_to_all
    reasons: dict[str, str] = {}
    for obj in sorted(filter(_may_start_pods, objects), key=lambda obj: (_is_owned(obj), key_of(obj))):
        pod, namespace = pod_of(obj) or {}, key_of(obj).namespace
        if namespace in unlabelled and (found := violations(new.enforce, pod.get("metadata") or {}, pod["spec"])):
            uses = ", ".join(violation.reason for violation in found)
            reasons.setdefault(namespace, f"{obj['kind']} {name_of(obj)} needs more than {new.enforce} ({uses})")
    return dict(sorted(reasons.items()))


def _is_owned(obj: Object) -> bool:
    return bool(obj["metadata"].get("ownerReferences"))


def _may_start_pods(obj: Object) -> bool:
    """Leave out the history of a Deployment, finished Pods, mirror Pods, and the Pods of a running backup."""
    if pod_of(obj) is None or SESSION in labels_of(obj):
        return False
    if obj["kind"] == "Pod":
        is_mirror = any(owner["kind"] == "Node" for owner in obj["metadata"].get("ownerReferences") or ())
        return not is_mirror and (obj.get("status") or {}).get("phase") not in ("Succeeded", "Failed")
    return not (obj["kind"] == "ReplicaSet" and _is_owned(obj) and not obj["spec"].get("replicas"))
