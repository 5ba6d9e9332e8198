"""Objects and lists of steps from which the scenarios are built. A scenario's driver and class are named $NAMESPACE."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from cluster.machinery.objects import Object
from tests.compare.storage.steps import ATTACHMENTS

Steps = list[Object]
Scenarios = Iterator[tuple[str, Steps]]

DRIVER = "$NAMESPACE"
OTHER_NODES = ("other", "lost")
CLAIMS, VOLUMES = "persistentvolumeclaims", "persistentvolumes"
STAGE, PUBLISH, EXPAND = "NodeStageVolume", "NodePublishVolume", "NodeExpandVolume"
UNPUBLISH, UNSTAGE, STATS = "NodeUnpublishVolume", "NodeUnstageVolume", "NodeGetVolumeStats"
RELEASED: Steps = [{"untilReleased": None}]


def create(kind: str, name: str, metadata: Mapping[str, Any] | None = None, **fields: Any) -> Steps:
    version = "storage.k8s.io/v1" if kind in ("CSIDriver", "StorageClass", "CSIStorageCapacity") else "v1"
    return [{"create": {"apiVersion": version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}}]


def patch(resource: str, name: str, body: Object, subresource: str = "") -> Steps:
    return [{"patch": {"resource": resource, "name": name, "body": body, "type": "merge", "subresource": subresource}}]


def delete(resource: str, name: str, **options: Any) -> Steps:
    return [{"delete": {"resource": resource, "name": name, "options": options}}]


def wait(resource: str, name: str, pattern: Object | None) -> Steps:
    return [{"untilObject": {"resource": resource, "name": name, "pattern": pattern}}]


def phase(resource: str, name: str, expected: str) -> Steps:
    return wait(resource, name, {"status": {"phase": expected}})


def attachment(pattern: Object | None) -> Steps:
    return wait(ATTACHMENTS, "*", pattern)


def node_lists(**counts: Any) -> Steps:
    return [{"untilVolumes": counts}]


def snapshot(name: str, *, calls: bool = True) -> Steps:
    """While a call is being retried, leave the calls to a later snapshot."""
    return [{"snapshot": None if calls else "without calls", "as": name}]


def events(*patterns: str | Object) -> Steps:
    """A string is a reason."""
    return [{"events": [{"reason": pattern} if isinstance(pattern, str) else pattern for pattern in patterns]}]


def script(method: str, action: str) -> Steps:
    return [{"script": {method: action}}]


def called(method: str) -> Steps:
    return [{"untilCall": method}]


def driver_object(**spec: Any) -> Steps:
    return create("CSIDriver", DRIVER, spec=spec)


def start_driver(**options: Any) -> Steps:
    return [{"startDriver": options}, {"untilRegistered": True}]


def stop_driver() -> Steps:
    return [{"stopDriver": None}, {"untilRegistered": False}]


def storage_class(**fields: Any) -> Steps:
    return create("StorageClass", DRIVER, **{"provisioner": DRIVER, **fields})


def volume_name(name: str = "data") -> str:
    return f"$NAMESPACE-{name}"


def volume(name: str = "data", csi: Object | None = None, metadata: Object | None = None, **spec: Any) -> Steps:
    source = {"driver": DRIVER, "volumeHandle": volume_name(name), "fsType": "ext4", **(csi or {})}
    defaults = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": DRIVER}
    return create("PersistentVolume", volume_name(name), metadata, spec={**defaults, "csi": source, **spec})


def claim_spec(size: str = "1Gi", **spec: Any) -> Object:
    requests = {"requests": {"storage": size}}
    return {"accessModes": ["ReadWriteOnce"], "storageClassName": DRIVER, "resources": requests, **spec}


def claim(name: str = "data", **spec: Any) -> Steps:
    return create("PersistentVolumeClaim", name, spec=claim_spec(**spec))


def bound(name: str = "data", **options: Any) -> Steps:
    """Create a volume and a claim, and wait until they are bound."""
    shared = {key: options[key] for key in ("accessModes", "volumeMode") if key in options}
    return [
        *volume(name, **options),
        *claim(name, volumeName=volume_name(name), **shared),
        *phase(CLAIMS, name, "Bound"),
    ]


def pod(
    name: str = "pod",
    sources: Mapping[str, Object] | None = None,
    claims: Sequence[str] = ("data",),
    container: Object | None = None,
    **spec: Any,
) -> Steps:
    """Create a Pod that mounts each of `sources`, or else each of `claims`, at /NAME."""
    sources = sources or {claim_name: {"persistentVolumeClaim": {"claimName": claim_name}} for claim_name in claims}
    mounts = [{"name": source_name, "mountPath": f"/{source_name}"} for source_name in sources]
    main = {"name": "main", "command": ["sleep", "3600"], "volumeMounts": mounts, **(container or {})}
    volumes = [{"name": source_name, **source} for source_name, source in sources.items()]
    return create("Pod", name, spec={"hostNetwork": True, "containers": [main], "volumes": volumes, **spec})


def block_pod() -> Steps:
    return pod(container={"volumeMounts": [], "volumeDevices": [{"name": "data", "devicePath": "/dev/data"}]})


def running(name: str = "pod") -> Steps:
    return phase("pods", name, "Running")


def removed(name: str = "pod") -> Steps:
    return [*delete("pods", name), *wait("pods", name, None)]


def touch(value: str = "1") -> Steps:
    """Change the Pod, so that the kubelet looks at its volumes before the next periodic sync."""
    return patch("pods", "pod", {"metadata": {"annotations": {"touched": value}}})


def shell(command: str) -> Steps:
    return [{"exec": {"command": command}}]


def prepared(rules: Object | None = None, driver: Object | None = None, **options: Any) -> Steps:
    """Register a driver, with a CSIDriver if `rules` is given, and bind the claim `data`."""
    return [*(driver_object(**rules) if rules else []), *start_driver(**(driver or {})), *bound(**options)]


def finish() -> Steps:
    """Delete the Pod, and observe the state after its volumes have been released."""
    return [*removed(), *RELEASED, *snapshot("released")]


def life(*while_running: Steps, expected: Sequence[str | Object] = ()) -> Steps:
    """Observe a Pod that is about to start, its Events, and its removal."""
    observed = [step for steps in while_running for step in steps]
    return [*running(), *observed, *snapshot("running"), *events("Started", *expected), *finish()]
