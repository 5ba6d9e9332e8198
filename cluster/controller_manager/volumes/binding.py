"""
Plan the next step for a PersistentVolumeClaim or PersistentVolume. Pure; binder.py applies the plan.

Source: kube-controller-manager, pkg/controller/volume/persistentvolume/pv_controller.go.
"""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.storage import annotations
from cluster.api.storage.claims import annotation, class_of_claim, has_chosen_class, volume_mode
from cluster.api.storage.classes import LOCAL_PROVISIONER, NO_PROVISIONER, binds_late, default_class
from cluster.api.storage.cloud_volumes import DRIVERS, migrated_driver
from cluster.api.storage.matching import (
    by_access_modes,
    find_matching_volume,
    is_claimed,
    is_claimed_by,
    volume_mismatch,
)
from cluster.controller_manager.volumes.recycling import NO_RECYCLER, is_recyclable
from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class Note:
    """An Event to record."""

    type: str
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class ClaimStep:
    """The next step for a claim. Empty fields require no action."""

    bind: Object | None = None
    """The volume to bind to the claim."""
    phase: str = ""
    note: Note | None = None
    class_name: str = ""
    """The default class to assign to a claim that has none."""
    provisioner: str = ""
    """The provisioner that should create a volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BindingContext:
    """The cluster state needed to plan a claim's next step."""

    volume: Callable[[str], Object | None]
    """Looks up a volume by name."""
    candidates: Callable[[], Iterable[Object]]
    """Lists unclaimed volumes and volumes whose claimRef names this claim."""
    classes: Mapping[str, Object]
    waiting_pods: Callable[[], Sequence[str]] = tuple
    """Lists the names of unscheduled Pods that use the claim."""
    taken: Container[str] = ()
    """Names of volumes that are being bound to other claims."""


def plan_claim(claim: Object, context: BindingContext) -> ClaimStep:
    if annotation(claim, annotations.BIND_COMPLETED) is not None:
        return _plan_bound(claim, context)
    if claim["spec"].get("volumeName"):
        return _plan_named(claim, context)
    storage_class = context.classes.get(class_of_claim(claim))
    late = binds_late(storage_class)
    for group in by_access_modes(claim, context.candidates()):
        matching = find_matching_volume(claim, group, excluded=context.taken, late_binding=late)
        if matching is not None:
            return ClaimStep(bind=matching)
    if not has_chosen_class(claim) and (default := default_class(context.classes.values())) is not None:
        return ClaimStep(class_name=str(default["metadata"]["name"]))
    if late and annotation(claim, annotations.SELECTED_NODE) is None:
        return ClaimStep(phase="Pending", note=_waiting_for_pods_event(context.waiting_pods()))
    if class_of_claim(claim):
        return _plan_provisioning(class_of_claim(claim), storage_class)
    none = "no persistent volumes available for this claim and no storage class is set"
    return ClaimStep(phase="Pending", note=Note("Normal", "FailedBinding", none))


def _plan_bound(claim: Object, context: BindingContext) -> ClaimStep:
    name = claim["spec"].get("volumeName")
    if not name:
        lost = "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"
        return ClaimStep(phase="Lost", note=Note("Warning", "ClaimLost", lost))
    volume = context.volume(name)
    if volume is None:
        lost = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
        return ClaimStep(phase="Lost", note=Note("Warning", "ClaimLost", lost))
    if not is_claimed(volume) or volume["spec"]["claimRef"].get("uid") == claim["metadata"]["uid"]:
        return ClaimStep(bind=volume)
    twice = "Two claims are bound to the same volume, this one is bound incorrectly"
    return ClaimStep(phase="Lost", note=Note("Warning", "ClaimMisbound", twice))


def _plan_named(claim: Object, context: BindingContext) -> ClaimStep:
    """Plan for a claim that names a specific volume."""
    name = str(claim["spec"]["volumeName"])
    volume = context.volume(name)
    if volume is None:
        return ClaimStep(phase="Pending")
    if is_claimed(volume):
        if is_claimed_by(volume, claim):
            return ClaimStep(bind=volume)
        other = f'volume "{name}" already bound to a different claim.'
        return ClaimStep(phase="Pending", note=Note("Warning", "FailedBinding", other))
    if misfit := volume_mismatch(volume, claim):
        message = f'Cannot bind to requested volume "{name}": {misfit}'
        return ClaimStep(phase="Pending", note=Note("Warning", "VolumeMismatch", message))
    return ClaimStep(bind=volume)


def _waiting_for_pods_event(pods: Sequence[str]) -> Note:
    if not pods:
        return Note("Normal", "WaitForFirstConsumer", "waiting for first consumer to be created before binding")
    named = f"pod {pods[0]}" if len(pods) == 1 else f"pods {','.join(pods)}"
    return Note("Normal", "WaitForPodScheduled", f"waiting for {named} to be scheduled")


def _plan_provisioning(class_name: str, storage_class: Object | None) -> ClaimStep:
    if storage_class is None:
        missing = f'storageclass.storage.k8s.io "{class_name}" not found'
        return ClaimStep(phase="Pending", note=Note("Warning", "ProvisioningFailed", missing))
    provisioner = DRIVERS.get(storage_class["provisioner"], str(storage_class["provisioner"]))
    if provisioner == LOCAL_PROVISIONER:
        return ClaimStep(provisioner=provisioner)
    if provisioner.startswith("kubernetes.io/"):
        message = f"no volume plugin matched name: {provisioner}"
        if provisioner == NO_PROVISIONER:
            message += "; volumes of this class are created manually, and no available volume matches the claim"
        return ClaimStep(phase="Pending", note=Note("Warning", "ProvisioningFailed", message))
    waiting = (
        f"Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the "
        "system administrator. If volume creation is delayed, please verify that the provisioner is running and "
        "correctly registered."
    )
    return ClaimStep(provisioner=provisioner, note=Note("Normal", "ExternalProvisioning", waiting))


@dataclass(frozen=True, slots=True)
class VolumeStep:
    """The next step for a volume. Empty fields require no action."""

    phase: str = ""
    note: Note | None = None
    """Recorded when the phase changes."""
    unbind: bool = False
    requeue_claim: bool = False
    """The claim must be reconciled next."""
    misfit: bool = False
    """The claim in the claimRef requests a different volumeMode."""
    moved_to: str = ""
    """The CSI driver to record in the migrated-to annotation before any other step."""


def plan_volume(volume: Object, claim: Object | None) -> VolumeStep:
    """Plan a volume's next step. `claim` is the claim bound by UID, or None if it is confirmed deleted."""
    if (driver := migrated_driver(volume)) and annotation(volume, annotations.MIGRATED_TO) != driver:
        return VolumeStep(moved_to=driver)
    holder = volume["spec"].get("claimRef")
    if holder is None or not holder.get("uid"):
        return VolumeStep(phase="Available")
    if claim is None:
        return _plan_released(volume)
    chosen = claim["spec"].get("volumeName")
    if not chosen:
        fits = volume_mode(claim) == volume_mode(volume)
        return VolumeStep(requeue_claim=fits, misfit=not fits)
    if chosen == volume["metadata"]["name"]:
        return VolumeStep(phase="Bound")
    provisioned = annotation(volume, annotations.PROVISIONED_BY) is not None
    if provisioned and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete":
        return _plan_released(volume)
    return VolumeStep(unbind=True)


def _plan_released(volume: Object) -> VolumeStep:
    """Plan for a released volume by its reclaim policy. Its provisioner deletes the storage and the object."""
    policy = volume["spec"].get("persistentVolumeReclaimPolicy")
    failure: Note | None = None
    if annotation(volume, annotations.MIGRATED_TO):
        failure = None
    elif policy == "Delete" and not _has_deleter(volume):
        name = volume["metadata"]["name"]
        none = f'error getting deleter volume plugin for volume "{name}": no deletable volume plugin matched'
        failure = Note("Warning", "VolumeFailedDelete", none)
    elif policy == "Recycle" and not is_recyclable(volume):
        failure = Note("Warning", "VolumeFailedRecycle", NO_RECYCLER)
    phase = (volume.get("status") or {}).get("phase")
    if phase not in ("Released", "Failed"):
        return VolumeStep(phase="Released")  # the update requeues the volume for reclaiming
    return VolumeStep(phase="Failed", note=failure) if failure is not None else VolumeStep()


def _has_deleter(volume: Object) -> bool:
    made_by = annotation(volume, annotations.PROVISIONED_BY)
    if made_by is not None:
        return not made_by.startswith("kubernetes.io/")
    return "csi" in volume["spec"]
