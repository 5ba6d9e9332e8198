"""What blocks a move or is worth knowing before it, as far as no API server judges that. Pure."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.storage.claims import volume_mode
from cluster.api.storage.classes import default_class
from cluster.data.applications.workloads import effective_pod, is_using, pod_of
from cluster.data.kinds import CLAIMS, STOPPED
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from cluster.wording import pluralize
from federation.api.refs import ref_of
from federation.applications.members.workloads import Workloads
from federation.applications.operations.moves.member_objects import MOVED, MemberObjects, is_left_behind
from federation.applications.operations.moves.record import MoveRecord
from federation.membership.retention.marks import is_managed

_CONTROLLERS = {
    "helm.cattle.io": "the Helm controller of k3s",
    "traefik.io": "Traefik",
    "traefik.containo.us": "Traefik",
}
"""API groups whose controller is part of k3s, and so never moves with a namespace."""


@dataclass(slots=True)
class Findings:
    blockers: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def block(self, message: str) -> None:
        if message not in self.blockers:
            self.blockers.append(message)

    def warn(self, message: str) -> None:
        if message not in self.warnings:
            self.warnings.append(message)


def check_source(findings: Findings, record: MoveRecord, source: Workloads) -> None:
    """Check that everything that must stop can be stopped."""
    request = record.request
    spawned = source.spawned(record.claims.copied) if record.templates.schedules else []
    for pod in source.active:
        top = source.top(pod)
        ref = ref_of(top)
        if ref in record.workloads or pod["metadata"].get("deletionTimestamp"):
            continue
        if pod in spawned:
            findings.warn(f"{ref} has no workload, so it is deleted, and its program has to create it again")
        elif is_using(pod, record.claims.copied):
            findings.block(f"{ref} uses a claim that moves, and the move would not stop it: stop it, or move it too")
        elif not (request.objects or is_managed(top) or request.excludes(ref)):
            findings.block(f"{ref} cannot be stopped and started again: stop it, or use --exclude")
    for workload in source.among(record.workloads):
        ref = ref_of(workload)
        if STOPPED in annotations_of(workload):
            findings.block(f"a backup has stopped {ref}: wait until it has finished")
        if ref.kind == "Job":
            findings.warn(f"{ref} has not finished, and starts from the beginning in {request.target}")
        if workload["spec"].get("replicas") and ref not in record.awaited:
            findings.warn(f"{ref} is not ready in {request.source}, so the move does not wait for it")
        for owner in workload["metadata"].get("ownerReferences") or ():
            findings.warn(f"{owner['kind']} {owner['name']} owns {ref}: if its operator does not move, pause it first")
        for volume in effective_pod(workload)["spec"].get("volumes") or ():
            if "hostPath" in volume:
                findings.warn(f"{ref} mounts {volume['hostPath']['path']} from its node, which is not copied")


def check_claims(findings: Findings, record: MoveRecord, claims: Mapping[str, Object], target: Workloads) -> None:
    request = record.request
    for name in record.claims.copied:
        if volume_mode(claims[name]) == "Block":
            findings.block(f"claim {name} is a block device, and only files can be copied")
        if claims[name]["metadata"].get("deletionTimestamp") or claims[name]["status"].get("phase") == "Lost":
            findings.block(f"claim {name} is being deleted or has lost its volume")
    for pod in target.active if request.with_data else ():
        if is_using(pod, record.claims.moved):
            findings.block(f"{ref_of(pod)} in {request.target} uses a claim that the move would replace")
    for name in record.claims.stale:
        findings.warn(f"the retained claim {name} in {request.target} is renamed, and keeps its data")
    if record.claims.exclusive:
        findings.warn("a claim is ReadWriteOncePod, so all data is copied while the application is stopped")
    if record.claims.staying and not request.objects:
        findings.warn(f"these claims stay in {request.source}: {', '.join(record.claims.staying)}")


def check_existing(findings: Findings, objects: MemberObjects, existing: Sequence[Object], target: str) -> None:
    refs = set(map(ref_of, objects.namespaced))
    for obj in existing:
        if ref_of(obj) in refs and not is_left_behind(obj):
            findings.block(f"{ref_of(obj)} already exists in {target}: delete it there, or keep it with --exclude")
    if left := list(filter(is_left_behind, existing)):
        findings.warn(f"the move replaces {pluralize(len(left), 'object')} with the label {MOVED} in {target}")


def check_controllers(
    findings: Findings, objects: MemberObjects, served: Collection[tuple[str, str]], target: str
) -> None:
    """Name the kinds whose definition the move would copy without their controller."""
    known = {(version.rpartition("/")[0], kind) for version, kind in served}
    for spec in (obj["spec"] for obj in objects.shared if obj["kind"] == "CustomResourceDefinition"):
        group, kind = spec["group"], spec["names"]["kind"]
        if (group, kind) in known:
            continue
        if group in _CONTROLLERS:
            findings.block(f"{kind} needs {_CONTROLLERS[group]} in {target}: install it, or use --exclude {kind}")
        else:
            findings.warn(
                f"the definition of {kind}.{group} is copied, but its operator only if it is in the namespace"
            )


def check_identity(findings: Findings, objects: MemberObjects, authority: str) -> None:
    """Report what belongs to the source cluster. `authority` is its CA in base64."""
    for obj in objects.all:
        ref, spec = ref_of(obj), obj.get("spec")
        is_exposed = (
            ref.kind == "Service" and isinstance(spec, dict) and spec.get("type") in ("NodePort", "LoadBalancer")
        )
        if is_exposed or ref.kind in ("Ingress", "Gateway"):
            findings.warn(f"{ref} gets new addresses, and is not federated: update your DNS records")
        if obj.get("type") == "kubernetes.io/service-account-token":
            findings.warn(f"{ref} gets a new token: give it to its clients")
    for caller in objects.callers:
        ref = ref_of(caller)
        findings.warn(f"{ref} is deleted in the source, because its Service moves")
        if ref.kind == "APIService":
            findings.block(f"{ref} would be unavailable while the namespace is read: reinstall it instead of moving it")
        if any(webhook["clientConfig"].get("caBundle") == authority for webhook in caller.get("webhooks") or ()):
            findings.warn(f"{ref} trusts the CA of the source cluster: give it a certificate that the target can renew")


def check_volumes(findings: Findings, objects: Sequence[Object], classes: Sequence[Object], target: str) -> None:
    """Warn of the claims for which the target would provision no volume."""
    for claim in (obj for obj in objects if obj["kind"] == CLAIMS.kind):
        name = claim["spec"].get("storageClassName")
        if name == "" or (name is None and default_class(classes) is None):
            findings.warn(f"{ref_of(claim)} has no StorageClass, so it needs a free PersistentVolume in {target}")


def check_nodes(findings: Findings, objects: Sequence[Object], nodes: Sequence[Object], target: str) -> None:
    """Warn if the target's nodes do not suit the Pods. That does not block, because a node pool may grow."""
    for obj in objects:
        if pod := pod_of(obj):
            wanted, name = (pod["spec"].get("nodeSelector") or {}).items(), pod["spec"].get("nodeName")
            if not any(wanted <= labels_of(node).items() and name in (None, name_of(node)) for node in nodes):
                findings.warn(f"no node in {target} matches the node name or node selector of {ref_of(obj)}")
