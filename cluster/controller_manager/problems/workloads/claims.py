"""Finds the claims that should have a volume and have none. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from cluster.api.resources import PODS
from cluster.api.storage.annotations import SELECTED_NODE
from cluster.api.storage.claims import annotation, class_of_claim, requested_bytes
from cluster.api.storage.classes import NO_PROVISIONER, STORAGE_CLASSES, binds_late
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import Fault, created_at, kubectl, ref_to
from cluster.controller_manager.problems.workloads.owners import owners_in
from cluster.controller_manager.problems.workloads.sources import REPEATED_WITHIN, warnings_about
from cluster.data.applications.contents import is_lost
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of
from cluster.machinery.pod_claims import claim_names, claims_of_pod
from cluster.problems import Problem, Ref

_PROVISIONING_SECONDS = 180.0
_COPYING_SECONDS = 3600.0


def find_unbound_claims(observed: Observed) -> Iterator[Problem]:
    for (namespace, name), fault in observed.shared(_unbound).items():
        if fault.is_overdue(observed.now.timestamp()):
            about = Ref(CLAIMS.kind, namespace, name)
            grace = fault.patience + 20
            yield fault.problem("ClaimNotBound", about, grace=grace, delay=grace + 280, can_explain=True)


def claim_fault(observed: Observed, pod: Object) -> Fault | None:
    """Return the fault of a claim that keeps the Pod from starting."""
    about = ref_to("Pod", pod)
    for name, is_ephemeral in claim_names(pod):
        claim, ref = observed.get(CLAIMS, name, about.namespace), Ref(CLAIMS.kind, about.namespace, name)
        if claim is None and not is_ephemeral:
            remedy = "Restore the claim from a backup, create it, or correct its name in the Pod."
            return Fault("MissingClaim", f"Claim {name} does not exist.", remedy, kubectl("describe", about))
        if claim is None:
            continue
        if is_being_deleted(claim):
            remedy = "Its data is deleted when no Pod uses it. Create it again, or restore it from a backup."
            return Fault("MissingClaim", f"Claim {name} is being deleted.", remedy, kubectl("describe", ref))
        if is_lost(claim) or (claim.get("status") or {}).get("phase") == "Lost":
            text, remedy = f"Claim {name} has lost its data.", "Restore it from a backup."
            return Fault("ClaimLost", text, remedy, kubectl("describe", ref), caused_by=ref)
        if fault := observed.shared(_unbound).get(key_of(claim)):
            return replace(fault, caused_by=ref)
    return None


def _unbound(observed: Observed) -> Mapping[Key, Fault]:
    pending = {
        key_of(claim): claim
        for claim in observed.all(CLAIMS)
        if (claim.get("status") or {}).get("phase", "Pending") == "Pending"
        and not observed.shared(owners_in).is_ignored(claim)
    }
    users: dict[Key, Object] = {}
    for pod in observed.all(PODS) if pending else ():
        if not pod["spec"].get("nodeName"):
            users |= {Key(key_of(pod).namespace, name): pod for name in claims_of_pod(pod)}
    faults = ((key, _why_unbound(observed, claim, users.get(key), pending)) for key, claim in pending.items())
    return {key: fault for key, fault in faults if fault}


def _why_unbound(observed: Observed, claim: Object, pod: Object | None, pending: Mapping[Key, Object]) -> Fault | None:
    """Return None for a claim that only waits for its first Pod to be scheduled."""
    about, class_name, spec = ref_to(CLAIMS.kind, claim), class_of_claim(claim), claim["spec"]
    storage_class, title = observed.get(STORAGE_CLASSES, class_name), f"Claim {about.name}"
    since = max(created_at(claim), created_at(pod) if pod else 0.0)

    def fault(cause: str, text: str, remedy: str, patience: float = 0.0) -> Fault:
        return Fault(cause, text, remedy, kubectl("describe", about), since, patience)

    no_volume = fault("NoVolume", f"No volume matches claim {about.name}.", "Create one, or choose a StorageClass.")
    if spec.get("volumeName") or not class_name:
        return no_volume
    if storage_class is None:
        remedy = "Create that class, or create the claim again with one that exists."
        text = f"{title} has the StorageClass {class_name}, which does not exist."
        return replace(fault("MissingStorageClass", text, remedy), command="kubectl get storageclasses")
    is_started = not binds_late(storage_class) or annotation(claim, SELECTED_NODE) or spec.get("dataSource")
    failures = warnings_about(observed, claim, ("ProvisioningFailed",))
    rejections = warnings_about(observed, pod, ("FailedScheduling",)) if pod and not is_started else []
    obstacle = rejections[0].cause.reason if rejections else ""
    if obstacle == "ClaimTooLarge" and pod and _is_largest(claim, pod, pending):
        text = f"{title} asks for {spec['resources']['requests']['storage']}, and no node has that much free storage."
        return fault("ClaimTooLarge", text, "Create the claim again with a smaller size, or add storage.")
    if storage_class["provisioner"] == NO_PROVISIONER:
        return no_volume if is_started or obstacle == "UnboundClaim" else None
    if failures and (pod or is_started) and observed.now.timestamp() - failures[0].last < REPEATED_WITHIN:
        return fault("ProvisioningFailed", f"The volume of claim {about.name} cannot be created.", "Read its Events.")
    if not is_started or (binds_late(storage_class) and pod is None):
        return None
    text = f"The provisioner {storage_class['provisioner']} has not created the volume of claim {about.name}."
    patience = _COPYING_SECONDS if spec.get("dataSource") else _PROVISIONING_SECONDS
    return fault("NotProvisioned", text, "Check that the provisioner runs, and read the claim's Events.", patience)


def _is_largest(claim: Object, pod: Object, pending: Mapping[Key, Object]) -> bool:
    keys = (Key(key_of(pod).namespace, name) for name in claims_of_pod(pod))
    return requested_bytes(claim) == max(requested_bytes(pending[key]) for key in keys if key in pending)
