"""Deletion, deadlines and termination messages."""

from tests.compare.node.scenarios.building import (
    FINISHED,
    HAS_ADDRESS,
    LONG_GRACE,
    UNTIL_READY,
    command,
    container_is,
    deletion,
    event,
    events,
    idle,
    init_is,
    note,
    probe,
    scenario,
    shell,
    sidecar,
    stoppable,
    until_up,
    wait_for_file,
    waiting,
)

JOURNAL = {"journal": "*"}
NO_IMAGE = {"image": "hanse.local/absent:1", "imagePullPolicy": "Never"}


def scenarios():
    return [*_running_pods(), *_pods_that_do_not_run(), *_deadlines(), *_messages()]


def _running_pods():
    for name, on_term, spec, options in (
        ("exit-0", "exit 0", LONG_GRACE, {}),
        ("exit-143", "exit 143", LONG_GRACE, {}),
        ("Never-exit-0", "exit 0", {**LONG_GRACE, "restartPolicy": "Never"}, {}),
        ("OnFailure-exit-1", "exit 1", {**LONG_GRACE, "restartPolicy": "OnFailure"}, {}),
        ("signal-ignored", ":", {"terminationGracePeriodSeconds": 3}, {}),
        ("grace-period-of-request", ":", LONG_GRACE, {"gracePeriodSeconds": 3}),
        ("host-network", "exit 0", {**LONG_GRACE, "hostNetwork": True}, {}),
    ):
        steps = [*until_up("main"), *deletion(**options), events(event("Killing"))]
        yield scenario(f"delete/{name}", [stoppable(on_term=on_term)], steps, **spec)
    steps = [*until_up("main"), {"delete": {"options": {"gracePeriodSeconds": 0}}}, {"journal": "main TERM*"}]
    yield scenario("delete/forced", [stoppable()], steps, **LONG_GRACE)
    slow = f"sleep 1; {note('exits')}; exit 0"
    init = [sidecar(stoppable("first")), sidecar(stoppable("second", slow))]
    steps = [*until_up("first", "second", "main"), *deletion(), JOURNAL]
    yield scenario("delete/sidecars-in-reverse-order", [stoppable(on_term=slow)], steps, init=init, **LONG_GRACE)
    steps = [*until_up("side", "main"), *deletion(gracePeriodSeconds=2)]
    init = [sidecar(stoppable("side", ":"))]
    yield scenario("delete/sidecar-after-grace-period", [stoppable(on_term=":")], steps, init=init, **LONG_GRACE)
    main = stoppable(
        on_term=f"touch /shared/ending; {wait_for_file('go')}; exit 0",
        readinessProbe=probe(command("test ! -e /shared/ending"), failureThreshold=1),
    )
    steps = [*until_up("main"), UNTIL_READY, {"delete": {}}, {"status": container_is(ready=False)}, {"touch": "go"}]
    yield scenario("delete/readiness-probe-continues", [main], steps, **LONG_GRACE)
    steps = [*until_up("main"), {"delete": {}}, {"status": FINISHED}, _REMOVE_FINALIZER]
    yield scenario("delete/finalizer", [stoppable()], steps, metadata={"finalizers": ["test/keep"]}, **LONG_GRACE)


_REMOVE_FINALIZER = {"patch": {"type": "merge", "body": {"metadata": {"finalizers": None}}}}


def _pods_that_do_not_run():
    missing = {"envFrom": [{"configMapRef": {"name": "absent"}}]}
    for name, main, init, status in (
        ("finished", shell("exit 3", restartPolicy="Never"), [], FINISHED),
        ("no-image", idle(**NO_IMAGE), [], container_is(state=waiting("ErrImageNeverPull"))),
        ("configuration-error", idle(**missing), [], container_is(state=waiting("CreateContainerConfigError"))),
        ("init-without-image", idle(), [idle("init", **NO_IMAGE)], init_is("init", state=waiting("ErrImageNeverPull"))),
        ("after-init", idle(**NO_IMAGE), [shell("true", "init")], container_is(state=waiting("ErrImageNeverPull"))),
    ):
        yield scenario(
            f"delete/{name}", [main], [{"until": {"status": {**status, **HAS_ADDRESS}}}, *deletion()], init=init
        )
    steps = [*until_up("init"), *deletion()]
    yield scenario("delete/init-runs", [idle()], steps, init=[stoppable("init", "exit 143")], **LONG_GRACE)
    yield scenario("delete/init-exits-with-0", [idle()], steps, init=[stoppable("init")], **LONG_GRACE)
    main = idle(volumeMounts=[{"name": "absent", "mountPath": "/absent"}])
    steps = [{"untilEvent": event("FailedMount")}, *deletion()]
    yield scenario("delete/no-volume", [main], steps, volumes=[{"name": "absent", "configMap": {"name": "absent"}}])
    steps = [{"untilEvent": event("BackOff")}, {"delete": {}}, {"untilGone": None}, {"state": "main"}]
    yield scenario("delete/in-back-off", [shell("exit 7")], steps)


def _deadlines():
    expire = {"patch": {"body": {"spec": {"activeDeadlineSeconds": 1}}}}
    steps = [expire, {"status": FINISHED}, events(event("DeadlineExceeded"))]
    spec = {"activeDeadlineSeconds": 3000, **LONG_GRACE}
    # Upstream checks the deadline only in a sync, so each Pod must be older than it when it changes.
    older = [{"untilAge": 2}]
    for name, on_term, policy in (("exit-0", "exit 0", "Always"), ("exit-1", "exit 1", "Never")):
        main = stoppable(on_term=on_term)
        yield scenario(f"deadline/{name}", [main], [*until_up("main"), *older, *steps], restartPolicy=policy, **spec)
    init = [stoppable("init", "exit 143")]
    yield scenario("deadline/init-runs", [idle()], [*until_up("init"), *older, *steps], init=init, **spec)
    stuck = {"until": {"status": container_is(state=waiting("ErrImageNeverPull"))}}
    yield scenario("deadline/no-image", [idle(**NO_IMAGE)], [stuck, *older, *steps], **spec)


def _messages():
    fallback = {"terminationMessagePolicy": "FallbackToLogsOnError"}
    for name, script, fields in (
        ("file", "echo done > /dev/termination-log", {}),
        ("own-path", "printf done > /tmp/result; exit 1", {"terminationMessagePath": "/tmp/result"}),
        ("relative-path", "printf done > /result; exit 1", {"terminationMessagePath": "result"}),
        ("as-user", "printf done > /dev/termination-log", {"securityContext": {"runAsUser": 1000}}),
        ("long", "seq 3000 > /dev/termination-log", {}),
        ("invalid-utf-8", r"printf 'a\377\376b\000c' > /dev/termination-log", {}),
        ("no-fallback", "echo logged; exit 1", {"terminationMessagePolicy": "File"}),
        ("fallback", "echo logged; printf partial; exit 1", fallback),
        ("fallback-after-success", "echo logged", fallback),
        ("fallback-with-file", "echo logged; echo file > /dev/termination-log; exit 1", fallback),
        ("fallback-many-lines", "seq 200; exit 1", fallback),
        ("fallback-long-line", "seq 20000 | tr -d '\\n'; echo; exit 1", fallback),
        ("fallback-carriage-return", r"printf '10%%\r20%%\rfailed\r\n'; exit 1", fallback),
    ):
        yield scenario(f"message/{name}", [shell(script, **fields)], [{"status": FINISHED}], restartPolicy="Never")
    script = "for i in $(seq 2000); do printf é; done > /dev/termination-log"
    containers = [shell(script), *(shell("true", name) for name in "abc")]
    yield scenario("message/share-of-pod-limit", containers, [{"status": FINISHED}], restartPolicy="Never")
