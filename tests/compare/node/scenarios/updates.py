"""Changes to a running Pod: images, resources and ephemeral containers."""

from tests.compare.node.images import OTHER_IMAGE
from tests.compare.node.scenarios.building import (
    LONG_GRACE,
    UNTIL_READY,
    container_is,
    deletion,
    event,
    events,
    idle,
    init_is,
    scenario,
    shell,
    sidecar,
    stoppable,
    until_up,
    waiting,
)
from tests.compare.node.steps import READY
from tests.integration.kubelet.containerd_host import SHELL_IMAGE

RESTARTED = {**READY, **container_is(restartCount=1)}


def scenarios():
    return [*_images(), *_resizes(), *_ephemeral_containers()]


def _change(field, name, subresource="", **fields):
    return {"patch": {"subresource": subresource, "body": {"spec": {field: [{"name": name, **fields}]}}}}


def _images():
    change = _change("containers", "main", image=OTHER_IMAGE)
    for policy in ("Always", "OnFailure", "Never"):
        steps = [*until_up("main"), change, {"status": RESTARTED}, events(event("Started", count=2))]
        yield scenario(f"image-change/{policy}", [stoppable()], steps, restartPolicy=policy, **LONG_GRACE)
    steps = [
        *until_up("side"),
        UNTIL_READY,
        _change("initContainers", "side", image=OTHER_IMAGE),
        {"status": {**READY, **init_is("side", restartCount=1)}},
        events(event("Started", count=2)),
    ]
    yield scenario("image-change/sidecar", [idle()], steps, init=[sidecar(stoppable("side"))], **LONG_GRACE)
    steps = [UNTIL_READY, _change("initContainers", "init", image=OTHER_IMAGE), {"status": {"observedGeneration": 2}}]
    yield scenario("image-change/finished-init", [idle()], steps, init=[shell("true", "init")])
    steps = [{"until": {"status": container_is(state=waiting("ErrImageNeverPull"))}}, change, {"status": READY}]
    yield scenario("image-change/repairs", [idle(image="hanse.local/absent:1", imagePullPolicy="Never")], steps)
    absent = _change("containers", "main", image="hanse.local/absent:1")
    steps = [*until_up("main"), absent, {"status": container_is(state=waiting("ErrImageNeverPull"))}]
    yield scenario("image-change/breaks", [stoppable(imagePullPolicy="Never")], steps, **LONG_GRACE)


def _resizes():
    before, after = ({"requests": {"memory": "1Mi"}, "limits": {"memory": limit}} for limit in ("64Mi", "96Mi"))
    for name, policy, restart, count in (
        ("in-place", "Always", "NotRequired", 0),
        ("by-restart", "Always", "RestartContainer", 1),
        ("by-restart-OnFailure", "OnFailure", "RestartContainer", 1),
    ):
        main = stoppable(resources=before, resizePolicy=[{"resourceName": "memory", "restartPolicy": restart}])
        resized = container_is(resources=after, restartCount=count, ready=True)
        steps = [
            *until_up("main"),
            _change("containers", "main", "resize", resources=after),
            {"until": {"status": resized}},
            {"container": "main"},
        ]
        yield scenario(f"resize/{name}", [main], steps, restartPolicy=policy, **LONG_GRACE)


def _ephemeral_containers():
    def add(container):
        body = {"spec": {"ephemeralContainers": [{"image": SHELL_IMAGE, **container}]}}
        return {"patch": {"subresource": "ephemeralcontainers", "body": body}}

    def debug_is(state):
        return {"status": container_is("debug", "ephemeralContainerStatuses", state=state)}

    exited, log = debug_is({"terminated": {}}), {"logs": {"container": "debug"}}
    target = shell("grep -l 100000 /proc/1/cmdline", "debug", targetContainerName="main")
    for name, container, steps in (
        ("runs", idle("debug"), [debug_is({"running": {}}), events(event("Started", "debug"))]),
        ("fails", shell("echo output; echo message > /dev/termination-log; exit 1", "debug"), [exited, log]),
        ("target", target, [exited, log]),
        ("no-image", idle("debug", image="hanse.local/absent:1", imagePullPolicy="Never"), [debug_is(waiting("Err*"))]),
        (
            "deleted",
            shell("trap 'exit 5' TERM; echo up; sleep 1000 & wait", "debug"),
            [*until_up("debug"), *deletion()],
        ),
    ):
        yield scenario(f"ephemeral/{name}", [stoppable()], [*until_up("main"), add(container), *steps], **LONG_GRACE)
    steps = [*until_up("init"), add(idle("debug")), debug_is({"running": {}})]
    yield scenario("ephemeral/during-init", [idle()], steps, init=[stoppable("init")])
    steps = [UNTIL_READY, add({"name": "debug", "command": ["/absent"]}), exited]
    yield scenario("ephemeral/cannot-start", [idle()], steps, restartPolicy="Never")
