"""Failures on the way to a running container: sandbox, volumes, image, configuration and start."""

from tests.compare.node.images import NAMED_USER_IMAGE, NO_COMMAND_IMAGE, NUMERIC_USER_IMAGE
from tests.compare.node.scenarios.building import (
    FINISHED,
    HAS_ADDRESS,
    container_is,
    event,
    events,
    idle,
    init_is,
    scenario,
    shell,
    sidecar,
    waiting,
)
from tests.compare.node.steps import READY

CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "present"}, "data": {"key": "value"}}
SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "present"}, "stringData": {"key": "value"}}
FAILED = events(event("Failed", message="Error: *"))


def scenarios():
    return [*_sandboxes(), *_images(), *_configuration(), *_starts()]


def _stuck(reason):
    return [{"status": {**container_is(state=waiting(reason)), **HAS_ADDRESS}}, FAILED, {"logs": {}}]


def _sandboxes():
    pending = {"status": container_is(state=waiting("ContainerCreating"))}
    runtime_class = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "absent"}}
    steps = [events(event("FailedCreatePodSandBox")), pending]
    objects = [{**runtime_class, "handler": "absent"}]
    yield scenario("sandbox/unknown-handler", [idle()], steps, objects=objects, runtimeClassName="absent")
    name = {"hostname": "a" * 40, "subdomain": "b" * 40, "setHostnameAsFQDN": True}
    yield scenario("sandbox/long-host-name", [idle()], steps, **name)
    main = idle(volumeMounts=[{"name": "volume", "mountPath": "/volume"}])
    steps = [events(event("FailedMount")), pending]
    for name, source, spec in (
        ("no-config-map", {"configMap": {"name": "absent"}}, {}),
        ("no-secret-on-host-network", {"secret": {"secretName": "absent"}}, {"hostNetwork": True}),
    ):
        yield scenario(f"volume/{name}", [main], steps, volumes=[{"name": "volume", **source}], **spec)


def _images():
    for name, image in (
        ("upper-case", "hanse.local/Busybox:1"),
        ("two-tags", "hanse.local/busybox:1:2"),
        ("short-digest", "hanse.local/busybox@sha256:1234"),
    ):
        yield scenario(f"image/{name}", [idle(image=image, imagePullPolicy="Never")], _stuck("InvalidImageName"))
    never = {"image": "hanse.local/absent:1", "imagePullPolicy": "Never"}
    yield scenario("image/never-pull", [idle(**never)], _stuck("ErrImageNeverPull"))
    steps = [{"status": {**init_is("init", state=waiting("ErrImageNeverPull")), **HAS_ADDRESS}}, FAILED]
    yield scenario("image/never-pull-init", [idle()], steps, init=[idle("init", **never)], restartPolicy="Never")
    both = [{"name": "main", "state": waiting("ErrImageNeverPull")}, {"name": "other", "ready": True}]
    yield scenario(
        "image/other-container-starts", [idle(**never), idle("other")], [{"status": {"containerStatuses": both}}]
    )
    steps = [
        {"status": container_is(state=waiting("ErrImagePull")), "as": "after the pull"},
        {"status": container_is(state=waiting("ImagePullBackOff"))},
        events(event("Failed", message="Error: ImagePullBackOff")),
    ]
    yield scenario("back-off/image-not-found", [idle(image="$REGISTRY/public/absent:1")], steps)
    started = [{"status": READY}, events(event("Started"))]
    yield scenario("image/pull", [idle(image="$REGISTRY/public/tagged:1")], started)
    yield scenario("image/pull-without-tag", [idle(image="$REGISTRY/public/untagged")], started)
    secret = {**SECRET, "type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": "$LOGIN"}}
    main = idle(image="$REGISTRY/private/with-secret:1", imagePullPolicy="Always")
    names = [{"name": "absent"}, {"name": "present"}, {"name": "missing"}]
    yield scenario("image/pull-secrets", [main], started, objects=[secret], imagePullSecrets=names)


def _configuration():
    def reference(kind, name, key):
        return {"env": [{"name": "VALUE", "valueFrom": {kind: {"name": name, "key": key}}}]}

    non_root = {"securityContext": {"runAsNonRoot": True}}
    for name, fields in (
        ("no-config-map", reference("configMapKeyRef", "absent", "key")),
        ("no-config-map-key", reference("configMapKeyRef", "present", "absent")),
        ("no-secret", reference("secretKeyRef", "absent", "key")),
        ("no-secret-key", reference("secretKeyRef", "present", "absent")),
        ("no-secret-for-all", {"envFrom": [{"secretRef": {"name": "absent"}}]}),
        ("root-image", non_root),
        ("root-user", {"securityContext": {"runAsNonRoot": True, "runAsUser": 0}}),
        ("named-user", {**non_root, "image": NAMED_USER_IMAGE}),
    ):
        steps = _stuck("CreateContainerConfigError")
        yield scenario(
            f"configuration/{name}", [idle(**fields)], steps, objects=[CONFIG_MAP, SECRET], restartPolicy="Never"
        )
    yield scenario("configuration/numeric-user", [idle(image=NUMERIC_USER_IMAGE, **non_root)], [{"status": READY}])
    steps = [{"untilEvent": event("Failed")}, {"create": CONFIG_MAP}, {"status": READY}]
    yield scenario("back-off/config-map-appears", [idle(**reference("configMapKeyRef", "present", "key"))], steps)
    yield scenario(
        "configuration/no-command", [{"name": "main", "image": NO_COMMAND_IMAGE}], _stuck("CreateContainerError")
    )


def _starts():
    absent = {"name": "main", "command": ["/absent"]}
    for name, main in (
        ("absent-command", absent),
        ("command-not-in-path", {"name": "main", "command": ["absent"]}),
        ("arguments-only", {"name": "main", "args": ["-x"]}),
        ("directory-as-command", {"name": "main", "command": ["/bin"]}),
        ("file-as-working-directory", shell("true", workingDir="/etc/passwd")),
        ("fallback-to-logs", {**absent, "terminationMessagePolicy": "FallbackToLogsOnError"}),
    ):
        yield scenario(f"start/{name}", [main], [{"status": FINISHED}, FAILED, {"logs": {}}], restartPolicy="Never")
    init = {**absent, "name": "init"}
    yield scenario("start/init", [idle()], [{"status": FINISHED}, FAILED], init=[init], restartPolicy="Never")
    both = [{"name": "main", "state": {"terminated": {}}}, {"name": "other", "ready": True}]
    steps = [{"status": {"containerStatuses": both}}]
    yield scenario("start/beside-another", [absent, idle("other")], steps, restartPolicy="Never")
    steps = [{"status": container_is(state=waiting("RunContainerError"))}]
    yield scenario("back-off/before-the-first-restart", [absent], steps)
    steps = [{"status": container_is(state=waiting("CrashLoopBackOff"))}, events(event("BackOff"))]
    yield scenario("back-off/start-error", [absent], steps, restartPolicy="OnFailure")
    steps = [{"status": init_is("init", state=waiting("CrashLoopBackOff"))}]
    yield scenario("back-off/sidecar-start-error", [idle()], steps, init=[sidecar(init)], restartPolicy="Never")
    # The shell outlives its child where only that is killed, so that the runtime learns of the kill before the exit.
    hog = shell("tail /dev/zero; sleep 3; exit 137", resources={"limits": {"memory": "32Mi"}})
    yield scenario("start/out-of-memory", [hog], [{"status": FINISHED}], restartPolicy="Never")
