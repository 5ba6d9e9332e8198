"""Scenarios for the binder, the protection controllers and the scheduler."""

from cluster.api.storage import annotations
from cluster.machinery.objects import Object
from tests.compare.storage.building_blocks import (
    CLAIMS,
    DRIVER,
    RELEASED,
    VOLUMES,
    Scenarios,
    Steps,
    bound,
    claim,
    create,
    delete,
    driver_object,
    events,
    patch,
    phase,
    pod,
    prepared,
    removed,
    running,
    snapshot,
    start_driver,
    storage_class,
    volume,
    volume_name,
    wait,
)

_DATA = volume_name()
_BOUND = [*phase(CLAIMS, "data", "Bound"), *snapshot("bound")]
_LATE = "WaitForFirstConsumer"


def scenarios() -> Scenarios:
    yield from _static()
    yield from _reclaiming()
    yield from _scheduling()


def _available(name: str = "data", **options: object) -> Steps:
    return [*volume(name, **options), *phase(VOLUMES, volume_name(name), "Available")]


def _pending(*patterns: str | Object) -> Steps:
    return [*events(*patterns), *snapshot("pending")]


def _static() -> Scenarios:
    sizes = [step for size in (5, 2, 1) for step in _available(f"{size}gi", capacity={"storage": f"{size}Gi"})]
    yield "bind/smallest-that-fits", [*sizes, *claim(size="1500Mi"), *_BOUND]
    modes = [*_available("many", accessModes=["ReadWriteOnce", "ReadWriteMany"]), *_available("once")]
    yield "bind/fewest-access-modes", [*modes, *claim(), *_BOUND]
    labelled = [*_available("plain"), *_available("fast", metadata={"labels": {"tier": "fast"}})]
    yield "bind/selector", [*labelled, *claim(selector={"matchLabels": {"tier": "fast"}}), *_BOUND]
    reserved = _available("reserved", capacity={"storage": "9Gi"}, claimRef={"namespace": "$NAMESPACE", "name": "data"})
    yield "bind/reserved-volume", [*_available("free"), *reserved, *claim(), *_BOUND]
    yield "bind/volume-comes-later", [*claim(), *_pending("ProvisioningFailed"), *volume(), *_BOUND]
    for name, spec in (
        ("size", {"size": "2Gi"}),
        ("class", {"storageClassName": "another"}),
        ("access-mode", {"accessModes": ["ReadWriteMany"]}),
        ("volume-mode", {"volumeMode": "Block"}),
    ):
        yield f"bind/wrong-{name}", [*_available(), *claim(volumeName=_DATA, **spec), *_pending("VolumeMismatch")]
    yield "bind/volume-is-taken", [*bound(), *claim("second", volumeName=_DATA), *_pending("FailedBinding")]
    yield "bind/no-class", [*claim(storageClassName=""), *_pending("FailedBinding")]
    external = {"reason": "ExternalProvisioning"}
    yield "bind/external-provisioner", [*storage_class(), *claim(), *_pending(external)]
    manual = events({"reason": "ProvisioningFailed", "message": "no volume plugin*"})
    yield "bind/no-provisioner", [*storage_class(provisioner="kubernetes.io/no-provisioner"), *claim(), *manual]


def _reclaiming() -> Scenarios:
    released = [*delete(CLAIMS, "data"), *wait(CLAIMS, "data", None), *phase(VOLUMES, _DATA, "Released")]
    freed = [*patch(VOLUMES, _DATA, {"spec": {"claimRef": None}}), *phase(VOLUMES, _DATA, "Available")]
    yield "reclaim/retain", [*bound(), *released, *snapshot("released"), *freed, *snapshot("available")]
    provisioned = {"annotations": {annotations.PROVISIONED_BY: DRIVER}}
    deletable = bound(metadata=provisioned, persistentVolumeReclaimPolicy="Delete")
    yield "reclaim/delete", [*deletable, *released, *snapshot("released")]
    failed = [*delete(CLAIMS, "data"), *phase(VOLUMES, _DATA, "Failed"), *events("VolumeFailedRecycle")]
    yield "reclaim/recycle", [*bound(persistentVolumeReclaimPolicy="Recycle"), *failed, *snapshot("failed")]
    kept = [*bound(), *delete(VOLUMES, _DATA), *snapshot("kept")]
    yield "protect/volume", [*kept, *delete(CLAIMS, "data"), *wait(VOLUMES, _DATA, None)]
    lost = [*patch(VOLUMES, _DATA, {"metadata": {"finalizers": None}}), *phase(CLAIMS, "data", "Lost")]
    yield "protect/volume-lost", [*kept, *lost, *events("ClaimLost"), *snapshot("lost")]
    used = [*prepared(), *pod(), *running(), *delete(CLAIMS, "data"), *pod("second", nodeName="")]
    refused = events({"reason": "FailedScheduling", "message": "*being deleted*"})
    gone = [*removed(), *wait(CLAIMS, "data", None), *phase(VOLUMES, _DATA, "Released"), *RELEASED]
    yield "protect/claim", [*used, *refused, *snapshot("kept"), *gone, *snapshot("released")]


def _unschedulable(text: str) -> Steps:
    return events({"reason": "FailedScheduling", "message": f"*{text}*"})


def _in_rack(rack: str) -> Object:
    terms = [{"matchExpressions": [{"key": f"topology.{DRIVER}/rack", "operator": "In", "values": [rack]}]}]
    return {"required": {"nodeSelectorTerms": terms}}


def _scheduling() -> Scenarios:
    unplaced = pod(nodeName="")
    late = [*start_driver(), *storage_class(volumeBindingMode=_LATE)]
    racks = [*_available("far", nodeAffinity=_in_rack("r2")), *_available("near", nodeAffinity=_in_rack("r1"))]
    yield "schedule/late-static", [*late, *racks, *claim(), *_pending(_LATE), *unplaced, *running(), *_BOUND]
    selected = wait(CLAIMS, "data", {"metadata": {"annotations": {annotations.STORAGE_PROVISIONER: DRIVER}}})
    persistent_volume = volume(claimRef={"namespace": "$NAMESPACE", "name": "data"}, nodeAffinity=_in_rack("r1"))
    provisioned = [*unplaced, *selected, *snapshot("selected"), *persistent_volume, *running(), *_BOUND]
    yield "schedule/late-provisioned", [*late, *claim(), *provisioned]
    declined = patch(CLAIMS, "data", {"metadata": {"annotations": {annotations.SELECTED_NODE: None}}})
    retried = [*declined, *_unschedulable("provisioning failed")]
    yield "schedule/provisioner-declines", [*late, *claim(), *unplaced, *selected, *retried]
    topology = [{"matchLabelExpressions": [{"key": f"topology.{DRIVER}/rack", "values": ["r2"]}]}]
    restricted = [*start_driver(), *storage_class(volumeBindingMode=_LATE, allowedTopologies=topology), *claim()]
    yield "schedule/allowed-topologies", [*restricted, *unplaced, *_unschedulable("persistent volumes to bind")]
    capacity = create("CSIStorageCapacity", "pool", storageClassName=DRIVER, capacity="2Gi", nodeTopology={})
    full = [*driver_object(storageCapacity=True), *late, *claim(), *unplaced, *_unschedulable("enough free storage")]
    yield "schedule/storage-capacity", [*full, *capacity, *selected, *snapshot("selected")]
    yield "schedule/volume-elsewhere", [*prepared(nodeAffinity=_in_rack("r2")), *unplaced, *_unschedulable("affinity")]
    yield "schedule/missing-claim", [*unplaced, *_unschedulable("not found")]
    yield "schedule/unbound-claim", [*claim(), *unplaced, *_unschedulable("unbound")]
    limited = [*prepared(driver={"most": 1}), *bound("logs"), *unplaced, *running()]
    second = [*pod("second", claims=["logs"], nodeName=""), *_unschedulable("max volume count")]
    yield "schedule/volume-limit", [*limited, *second, *removed(), *running("second")]
    yield "schedule/shared-volume-counts-once", [*limited, *pod("second", nodeName=""), *running("second"), *_BOUND]
