"""Scenarios with a driver that works: what it is asked to do for each kind of volume."""

from cluster.machinery.objects import Object
from tests.compare.storage.building_blocks import (
    CLAIMS,
    DRIVER,
    EXPAND,
    PUBLISH,
    RELEASED,
    STATS,
    VOLUMES,
    Scenarios,
    Steps,
    attachment,
    block_pod,
    bound,
    called,
    claim,
    claim_spec,
    create,
    delete,
    driver_object,
    events,
    finish,
    life,
    node_lists,
    patch,
    phase,
    pod,
    prepared,
    removed,
    running,
    script,
    shell,
    snapshot,
    start_driver,
    storage_class,
    touch,
    volume,
    volume_name,
    wait,
)

_OWNER = shell("stat -c '%g %a' /data; id -G")
_WRITE = shell("touch /data/file 2>&1")
_INLINE = {"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": True}
_LOCAL = {"attachRequired": False}


def scenarios() -> Scenarios:
    yield from _mounts()
    yield from _groups()
    yield from _secrets()
    yield from _inline_volumes()
    yield from _sharing()
    yield from _expansions()
    yield from _usage()


def _mounts() -> Scenarios:
    yield "mount/attached", [*prepared(), *pod(), *life(_WRITE, expected=["SuccessfulAttachVolume"])]
    yield "mount/not-staged", [*prepared(_LOCAL, {"abilities": []}), *pod(), *life(_WRITE)]
    details = {"csi": {"volumeAttributes": {"tier": "fast"}, "fsType": "xfs"}, "mountOptions": ["noatime", "a=b"]}
    yield "mount/options", [*prepared({"podInfoOnMount": True}, **details), *pod(), *life()]
    read_only = {"data": {"persistentVolumeClaim": {"claimName": "data", "readOnly": True}}}
    yield "mount/read-only-claim", [*prepared(_LOCAL), *pod(sources=read_only), *life(_WRITE)]
    yield "mount/read-only-volume", [*prepared(_LOCAL, csi={"readOnly": True}), *pod(), *life(_WRITE)]
    sub_path = {"volumeMounts": [{"name": "data", "mountPath": "/data", "subPath": "part"}]}
    yield "mount/sub-path", [*prepared(), *pod(container=sub_path), *life(_WRITE)]
    yield "mount/two-volumes", [*prepared(), *bound("logs"), *pod(claims=["data", "logs"]), *life()]
    yield "mount/block", [*prepared(volumeMode="Block"), *block_pod(), *life(shell("test -b /dev/data"))]
    yield "mount/block-as-file-system", [*prepared(_LOCAL, volumeMode="Block"), *pod(), *events("FailedMount")]
    unused = pod(container={"volumeMounts": []})
    yield "mount/unused", [*prepared(), *unused, *node_lists(volumesAttached=1), *life()]
    finished = [*pod(container={"command": ["true"]}, restartPolicy="Never"), *phase("pods", "pod", "Succeeded")]
    yield "mount/finished-pod", [*prepared(), *finished, *RELEASED, *snapshot("released")]
    fine = {"abilities": ["STAGE", "SINGLE_NODE_MULTI_WRITER"]}
    for mode in ("ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany"):
        yield f"mount/mode-{mode}", [*prepared(_LOCAL, fine, accessModes=[mode]), *pod(), *life()]
    terms = [{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["far"]}]}]
    elsewhere = prepared(_LOCAL, nodeAffinity={"required": {"nodeSelectorTerms": terms}})
    yield "mount/wrong-node", [*elsewhere, *pod(), *events("FailedMount"), *snapshot("refused")]
    yield "mount/missing-claim", [*pod(), *events("FailedMount")]
    yield "mount/unbound-claim", [*claim(), *pod(), *events("FailedMount")]


def _groups() -> Scenarios:
    grouped = [*pod(securityContext={"fsGroup": 2002}), *life(_OWNER)]
    for name, policy, options in (
        ("default", "ReadWriteOnceWithFSType", {}),
        ("without-type", "ReadWriteOnceWithFSType", {"csi": {"fsType": ""}}),
        ("shared", "ReadWriteOnceWithFSType", {"accessModes": ["ReadWriteMany"]}),
        ("file", "File", {"accessModes": ["ReadWriteMany"]}),
        ("none", "None", {}),
    ):
        yield f"fs-group/{name}", [*prepared({**_LOCAL, "fsGroupPolicy": policy}, **options), *grouped]
    yield "fs-group/by-driver", [*prepared(_LOCAL, {"abilities": ["STAGE", "MOUNT_GROUP"]}), *grouped]
    annotated = {"annotations": {"pv.beta.kubernetes.io/gid": "3003"}}
    yield "fs-group/annotation", [*prepared(_LOCAL, metadata=annotated), *pod(), *life(_OWNER)]


def _secret(name: str) -> Steps:
    return create("Secret", name, stringData={"purpose": name})


def _reference(name: str) -> Object:
    return {"name": name, "namespace": "$NAMESPACE"}


def _secrets() -> Scenarios:
    both = {"nodeStageSecretRef": _reference("stage"), "nodePublishSecretRef": _reference("publish")}
    yield "secrets/present", [*_secret("stage"), *_secret("publish"), *prepared(_LOCAL, csi=both), *pod(), *life()]
    for present, missing in (("stage", "publish"), ("publish", "stage")):
        failed = [*pod(), *events("FailedMount"), *snapshot("failed"), *finish()]
        yield f"secrets/missing-for-{missing}", [*_secret(present), *prepared(_LOCAL, csi=both), *failed]
    tokens = {**_LOCAL, "tokenRequests": [{"audience": "vault"}, {"audience": "", "expirationSeconds": 900}]}
    yield "secrets/tokens", [*prepared(tokens), *pod(), *life()]
    again = [*running(), *snapshot("first"), *script(PUBLISH, "succeed"), *touch(), *called(PUBLISH), *finish()]
    yield "secrets/republish", [*prepared({**tokens, "requiresRepublish": True}), *pod(), *again]
    failing = [*running(), *script(PUBLISH, "INTERNAL"), *touch(), *events("FailedMount"), *_WRITE]
    yield "secrets/republish-fails", [*prepared({**_LOCAL, "requiresRepublish": True}), *pod(), *failing]


def _inline_volumes() -> Scenarios:
    csi = {"driver": DRIVER, "volumeAttributes": {"size": "small"}, "nodePublishSecretRef": {"name": "publish"}}
    inline = [*start_driver(), *_secret("publish"), *pod(sources={"data": {"csi": csi}})]
    yield "inline/published", [*driver_object(**_INLINE), *inline, *life(_WRITE)]
    yield "inline/without-driver-object", [*inline, *events("FailedMount"), *finish()]
    yield "inline/not-allowed", [*driver_object(), *inline, *events("FailedMount"), *finish()]
    yield "inline/only", [*prepared({**_INLINE, **_LOCAL}), *pod(), *events("FailedMount"), *finish()]
    typed = pod(sources={"data": {"csi": {"driver": DRIVER, "fsType": "ext4"}}}, securityContext={"fsGroup": 2002})
    yield "inline/fs-group", [*driver_object(**_INLINE), *start_driver(), *typed, *life(_OWNER)]
    template = {"metadata": {"labels": {"kind": "scratch"}}, "spec": claim_spec()}
    generic = pod(sources={"data": {"ephemeral": {"volumeClaimTemplate": template}}}, nodeName="")
    gone = [*removed(), *wait(CLAIMS, "pod-data", None), *phase(VOLUMES, volume_name(), "Released"), *RELEASED]
    started = [*running(), *phase(CLAIMS, "pod-data", "Bound"), *snapshot("running")]
    yield "generic/life", [*start_driver(), *volume(), *generic, *started, *gone, *snapshot("released")]
    foreign = events({"reason": "FailedBinding", "involvedObject": {"kind": "Pod"}})
    yield "generic/foreign-claim", [*claim("pod-data"), *generic, *foreign]


def _sharing() -> Scenarios:
    both = [*pod(), *running(), *snapshot("first"), *pod("second"), *running("second"), *snapshot("both")]
    left = [*removed("second"), *_WRITE, *snapshot("one"), *finish()]
    yield "shared/two-pods", [*prepared({"podInfoOnMount": True}), *both, *left]
    exclusive = [*prepared(accessModes=["ReadWriteOncePod"]), *pod(), *running()]
    taken_over = [*removed(), *running("second")]
    yield "shared/once-pod-by-kubelet", [*exclusive, *pod("second"), *events("FailedMount"), *taken_over]
    refused = events({"reason": "FailedScheduling", "message": "*ReadWriteOncePod*"})
    yield "shared/once-pod-by-scheduler", [*exclusive, *pod("second", nodeName=""), *refused, *taken_over]
    far = [*pod("far", nodeName="other"), *node_lists(node="other", volumesAttached=1), *pod()]
    yield "shared/many-nodes", [*prepared(accessModes=["ReadWriteMany"]), *far, *running(), *snapshot("both")]
    moved = [*delete("pods", "far", gracePeriodSeconds=0), *running(), *node_lists(node="other", volumesAttached=0)]
    yield "shared/multi-attach", [*prepared(), *far, *events("FailedAttachVolume"), *moved, *snapshot("moved")]
    in_use = {"status": {"volumesInUse": [f"kubernetes.io/csi/{DRIVER}^{volume_name()}"]}}
    taint = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
    yield "shared/out-of-service", [
        *prepared(), *pod("far", nodeName="lost"), *node_lists(node="lost", volumesAttached=1),
        *patch("nodes", "lost", in_use, "status"), *delete("pods", "far", gracePeriodSeconds=0),
        *patch("nodes", "lost", {"spec": {"taints": [taint]}}), *attachment(None), *pod(), *running(),
        *snapshot("moved"),
    ]  # fmt: skip


def grown(status: str = "NodeResizePending") -> Steps:
    """Request 2Gi and act as the external-resizer. With an empty `status`, as one that cannot recover from failures."""
    size = {"storage": "2Gi"}
    state: Object = {"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}
    if status == "done":
        state = {"capacity": size, "allocatedResources": size}
    elif status:
        state |= {"allocatedResources": size, "allocatedResourceStatuses": {"storage": status}}
    return [
        *patch(CLAIMS, "data", {"spec": {"resources": {"requests": size}}}),
        *patch(CLAIMS, "data", {"status": state}, "status"),
        *patch(VOLUMES, volume_name(), {"spec": {"capacity": size}}),
    ]


def expandable(driver: Object | None = None, **options: object) -> Steps:
    return [*storage_class(allowVolumeExpansion=True), *prepared(_LOCAL, driver, **options)]


EXPANDED = wait(CLAIMS, "data", {"status": {"capacity": {"storage": "2Gi"}}})


def _resize_status(expected: str) -> Steps:
    status = {"allocatedResourceStatuses": {"storage": expected}, "conditions": [{"type": "NodeResizeError"}]}
    return wait(CLAIMS, "data", {"status": status})


def _expansions() -> Scenarios:
    reported = [{"reason": "FileSystemResizeSuccessful", "involvedObject": {"kind": kind}} for kind in ("Pod", "Pers*")]
    done = [*EXPANDED, *snapshot("expanded"), *events(*reported)]
    started = [*pod(), *running()]
    online = [*started, *grown(), *touch()]
    secret = {"nodeExpandSecretRef": _reference("expand")}
    yield "expand/online", [*_secret("expand"), *expandable(csi=secret), *online, *done]
    yield "expand/older-resizer", [*expandable(), *started, *grown(""), *touch(), *done]
    yield "expand/at-mount", [*expandable(), *grown(), *started, *done]
    yield (
        "expand/block",
        [*expandable(volumeMode="Block"), *block_pod(), *running(), *grown(), *touch(), *done, *finish()],
    )
    shared = [*expandable(accessModes=["ReadWriteMany"]), *started, *grown("done"), *touch()]
    yield "expand/done-by-another-node", [*shared, *called(EXPAND), *done]
    waiting = [
        *grown("ControllerResizeInProgress"),
        *started,
        *snapshot("waiting"),
        *events("Started", "ExternalExpanding"),
    ]
    yield "expand/controller-first", [*expandable(), *waiting]
    read_only = pod(sources={"data": {"persistentVolumeClaim": {"claimName": "data", "readOnly": True}}})
    refused = [{**pattern, "reason": "FileSystemResizeFailed"} for pattern in reported]
    yield "expand/read-only", [*expandable(), *grown(), *read_only, *running(), *events(*refused), *snapshot("running")]
    unsupported = [*_resize_status("NodeResizeInProgress"), *events("VolumeResizeFailed"), *snapshot("failed")]
    yield "expand/unsupported", [*expandable({"abilities": ["STAGE"]}), *online, *unsupported]
    for code, status in (("INTERNAL", "NodeResizeInProgress"), ("OUT_OF_RANGE", "NodeResizeInfeasible")):
        failing, failed = [*expandable(), *script(EXPAND, code)], _resize_status(status)
        yield f"expand/online-{code}", [*failing, *online, *failed, *events("VolumeResizeFailed"), *snapshot("failed")]
        settled = running() if code == "OUT_OF_RANGE" else []
        at_mount = [*grown(), *pod(), *failed, *events("FailedMount"), *settled, *snapshot("failed")]
        yield f"expand/at-mount-{code}", [*failing, *at_mount]
    yield "expand/at-mount-retried", [*expandable(), *script(EXPAND, "once ABORTED"), *grown(), *started, *done]
    in_use = [*script(EXPAND, "FAILED_PRECONDITION"), *online, *_resize_status("NodeResizeInProgress")]
    restarted = [*snapshot("refused"), *removed(), *RELEASED, *script(EXPAND, "succeed"), *started, *done]
    yield "expand/offline-only", [*expandable(), *in_use, *restarted]


def _usage() -> Scenarios:
    measuring = {"abilities": ["STAGE", "STATISTICS"]}
    usage = [*running(), {"usage": ["data"]}]
    yield "usage/reported", [*prepared(_LOCAL, measuring), *pod(), *usage]
    yield "usage/block", [*prepared(_LOCAL, measuring, volumeMode="Block"), *block_pod(), *usage, *finish()]
    sources = {"data": {"persistentVolumeClaim": {"claimName": "data"}}, "scratch": {"emptyDir": {}}}
    only_scratch = [*pod(sources=sources), *running(), {"usage": ["scratch"]}]
    yield "usage/unsupported", [*prepared(_LOCAL), *only_scratch]
    recovered = [*script(STATS, "succeed"), {"usage": ["data"], "as": "recovered"}]
    yield "usage/failing", [*prepared(_LOCAL, measuring), *script(STATS, "INTERNAL"), *only_scratch, *recovered]
