"""Scenarios in which the driver registers late, fails or restarts, or the Pod or the kubelet stops during a call."""

from tests.compare.storage.building_blocks import (
    DRIVER,
    EXPAND,
    PUBLISH,
    RELEASED,
    STAGE,
    UNPUBLISH,
    UNSTAGE,
    Scenarios,
    Steps,
    attachment,
    block_pod,
    bound,
    called,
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
    snapshot,
    start_driver,
    stop_driver,
    wait,
)
from tests.compare.storage.volume_scenarios import EXPANDED, expandable, grown

_DELETING = {"metadata": {"deletionTimestamp": "*"}}
_KILL, _START = [{"killKubelet": None}], [{"startKubelet": None}]


def scenarios() -> Scenarios:
    yield from _registrations()
    yield from _attachments()
    yield from _failures()
    yield from _driver_restarts()
    yield from _kubelet_restarts()


def _registrations() -> Scenarios:
    registered = [*start_driver(), *snapshot("registered")]
    yield "register/and-leave", [*registered, {"csiNode": None}, *stop_driver(), *snapshot("left")]
    changed = [*stop_driver(), *start_driver(node="node-2", most=0, place="shelf"), *snapshot("changed")]
    yield "register/changed", [*registered, *changed]
    yield "register/huge-limit", [*start_driver(most=2**40), *snapshot("registered")]
    steps = [{"registration": None}, *snapshot("refused")]
    yield "register/old-version", [{"startDriver": {"versions": ["0.3.0"]}}, *steps]
    yield "register/without-node-id", [{"startDriver": {"node": ""}}, *steps]
    failing = [*script("NodeGetInfo", "INTERNAL"), {"startDriver": {}}, *steps, *script("NodeGetInfo", "succeed")]
    yield "register/info-fails", [*failing, *stop_driver(), *start_driver(), *snapshot("registered")]
    label = patch("nodes", "localhost", {"metadata": {"labels": {f"topology.{DRIVER}/rack": "r2"}}})
    yield "register/topology-collision", [*label, {"startDriver": {}}, *steps]
    waiting = [*bound(), *pod(), *events("FailedMount"), *node_lists(volumesInUse=1), *snapshot("waiting")]
    late = [*script("Attach", "succeed"), *waiting]
    yield "register/late", [*late, *start_driver(), *running(), *snapshot("running"), *finish()]
    yield "register/never", [*late, *finish()]
    inline = [*driver_object(volumeLifecycleModes=["Ephemeral"]), *pod(sources={"data": {"csi": {"driver": DRIVER}}})]
    yield "register/late-for-inline", [*inline, *events("FailedMount"), *start_driver(), *running(), *finish()]
    two = [*driver_object(attachRequired=False), *bound(), *bound("logs"), *pod(claims=["data", "logs"])]
    failures = [{"reason": "FailedMount", "message": f"*-{name}*"} for name in ("data", "logs")]
    yield "register/two-volumes-wait", [*two, *events(*failures)]
    exits = {"command": ["sh", "-c", "until rm /data/stop; do sleep 0.3; done 2>/dev/null"]}
    again = wait("pods", "pod", {"status": {"containerStatuses": [{"restartCount": 1, "started": True}]}})
    stop = [{"exec": {"command": "(sleep 1; touch /data/stop) >/dev/null 2>&1 &"}}]
    yield "register/container-restarts-without-driver", [
        *prepared(), *pod(container=exits), *running(), *stop_driver(), *stop, *again, *snapshot("restarted"),
    ]  # fmt: skip
    stuck = [*pod(), *running(), *stop_driver(), *delete("pods", "pod"), *phase("pods", "pod", "Failed")]
    back = [*start_driver(), *wait("pods", "pod", None), *RELEASED, *snapshot("released")]
    yield "register/pod-deleted-without-driver", [*prepared(), *stuck, *snapshot("stuck"), *back]


def _attachments() -> Scenarios:
    pending = [*pod(), *attachment({}), *node_lists(volumesInUse=1)]
    failed = [*script("Attach", "INTERNAL"), *pending, *events("FailedAttachVolume"), *snapshot("failed")]
    yield "attach/fails", [*prepared(), *failed, *script("Attach", "succeed"), *running(), *snapshot("running")]
    yield "attach/fails-and-pod-deleted", [*prepared(), *failed, *finish()]
    held = [*script("Attach", "hold"), *pending, *snapshot("waiting")]
    yield "attach/slow", [*prepared(), *held, *script("Attach", "succeed"), *life()]
    detaching = [*pod(), *running(), *removed()]
    unlisted = node_lists(volumesInUse=0, volumesAttached=0)
    stuck = [*attachment({"status": {"detachError": {}}}), *unlisted, *snapshot("failed")]
    done = [*script("Detach", "succeed"), *RELEASED, *snapshot("released")]
    yield "detach/fails", [*prepared(), *script("Detach", "INTERNAL"), *detaching, *stuck, *done]
    slow = [*script("Detach", "hold"), *detaching, *attachment(_DELETING), *unlisted, *snapshot("detaching")]
    needed = [*pod(), *node_lists(volumesInUse=1), *script("Detach", "succeed"), *running(), *snapshot("running")]
    yield "detach/needed-again", [*prepared(), *slow, *needed]
    dropped = [*delete("pods", "pod", gracePeriodSeconds=0), *RELEASED, *snapshot("released")]
    yield "detach/pod-force-deleted", [*prepared(), *pod(), *running(), *dropped]


def _failures() -> Scenarios:
    for code in ("INTERNAL", "DEADLINE_EXCEEDED"):
        for method in (STAGE, PUBLISH):
            yield f"fail/{method}-{code}-once", [*prepared(), *script(method, f"once {code}"), *pod(), *life()]
            failing = [*script(method, code), *pod(), *events("FailedMount"), *snapshot("failed", calls=False)]
            yield f"fail/{method}-{code}-and-pod-deleted", [*prepared(), *failing, *finish()]
        for method in (UNPUBLISH, UNSTAGE):
            yield f"fail/{method}-{code}-once", [*prepared(), *script(method, f"once {code}"), *pod(), *life()]
    for method in (STAGE, PUBLISH):
        once = [*script(method, "once INTERNAL"), *block_pod(), *life()]
        yield f"fail/{method}-block", [*prepared(volumeMode="Block"), *once]
        held = [*script(method, "hold"), *pod(), *called(method), *delete("pods", "pod")]
        ended = [*script(method, "succeed"), *wait("pods", "pod", None), *RELEASED]
        yield f"fail/pod-deleted-during-{method}", [*prepared(), *held, *ended, {"refusals": None}]
    for method, end in ((UNPUBLISH, phase("pods", "pod", "Failed")), (UNSTAGE, wait("pods", "pod", None))):
        stuck = [*script(method, "INTERNAL"), *pod(), *running(), *delete("pods", "pod"), *called(method), *end]
        freed = [*script(method, "succeed"), *called(method), *wait("pods", "pod", None), *RELEASED]
        yield (
            f"fail/{method}-keeps-attachment",
            [*prepared(), *stuck, *snapshot("stuck"), *freed, *snapshot("released")],
        )


def _interrupted(method: str) -> Steps:
    """Lead up to a call of `method`, and hold it."""
    if method == EXPAND:
        return [*expandable(), *script(method, "hold"), *grown(), *pod(), *called(method)]
    ending = [*running(), *delete("pods", "pod")] if method in (UNPUBLISH, UNSTAGE) else []
    return [*prepared(), *script(method, "hold"), *pod(), *ending, *called(method)]


def _completed(method: str) -> Steps:
    if method in (UNPUBLISH, UNSTAGE):
        return [*called(method), *wait("pods", "pod", None), *RELEASED, *snapshot("released")]
    return [*running(), *(EXPANDED if method == EXPAND else []), *snapshot("running"), *finish()]


def _driver_restarts() -> Scenarios:
    for method in (STAGE, PUBLISH, EXPAND, UNPUBLISH, UNSTAGE):
        restart = [*stop_driver(), *script(method, "succeed"), *start_driver()]
        yield f"driver-restart/during-{method}", [*_interrupted(method), *restart, *_completed(method)]
    held = [*script("NodeGetInfo", "hold"), {"startDriver": {}}, *called("NodeGetInfo"), {"stopDriver": None}]
    again = [*script("NodeGetInfo", "succeed"), *start_driver(), *snapshot("registered")]
    yield "driver-restart/during-NodeGetInfo", [*held, *again]


def _kubelet_restarts() -> Scenarios:
    for method in (STAGE, PUBLISH, EXPAND, UNPUBLISH):
        restart = [*_KILL, *script(method, "succeed"), *_START]
        yield f"kubelet-restart/during-{method}", [*_interrupted(method), *restart, *_completed(method)]
    started = [*pod(), *running(), *snapshot("before"), *_KILL]
    checked = [*script(PUBLISH, "succeed"), *_START, *called(PUBLISH), *snapshot("after"), *finish()]
    yield "kubelet-restart/running", [*prepared(), *started, *checked]
    cleaned = [*delete("pods", "pod", gracePeriodSeconds=0), *_START, *RELEASED, *snapshot("released")]
    yield "kubelet-restart/pod-deleted", [*prepared(), *started, *cleaned]
    inline = [*driver_object(volumeLifecycleModes=["Ephemeral"]), *start_driver()]
    inline += [*pod(sources={"data": {"csi": {"driver": DRIVER}}}), *running(), *_KILL]
    yield "kubelet-restart/inline-pod-deleted", [*inline, *cleaned]
    yield (
        "kubelet-restart/block-pod-deleted",
        [*prepared(volumeMode="Block"), *block_pod(), *running(), *_KILL, *cleaned],
    )
