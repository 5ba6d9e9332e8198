"""postStart and preStop hooks."""

from tests.compare.node.scenarios.building import (
    FINISHED,
    LONG_GRACE,
    SLEEP,
    command,
    container_is,
    deletion,
    event,
    events,
    idle,
    note,
    scenario,
    shell,
    sidecar,
    stoppable,
    until_up,
    wait_for_file,
    waiting,
)
from tests.compare.node.scenarios.http import http_get, redirect, response
from tests.compare.node.steps import READY

JOURNAL = {"journal": "*"}


def scenarios():
    return [*_post_start(), *_pre_stop()]


def _post_start():
    first = idle("first", lifecycle={"postStart": command(f"sleep 1; {note('hook')}")})
    steps = [{"status": READY}, {"journal": "*main*"}]
    yield scenario("postStart/delays-next-container", [first, shell(f"{note('main')}; {SLEEP}")], steps)
    yield scenario("postStart/delays-after-sidecar", [shell(f"{note('main')}; {SLEEP}")], steps, init=[sidecar(first)])
    for seconds in (0, 1):
        main = idle(lifecycle={"postStart": {"sleep": {"seconds": seconds}}})
        yield scenario(f"postStart/sleep-{seconds}", [main], [{"status": READY}])
    for name, action, responses in (
        ("http", http_get("/start?a=%2F"), [response()]),
        ("http-error-status", http_get(), [response(status="500 Error")]),
        ("http-short-body", http_get(), [response("Content-Length: 9")]),
        ("http-redirect-to-other-host", http_get(), [redirect("/", "http://[::ffff:$NODE_IP]:780/")]),
        ("https-falls-back", http_get(headers=[("Authorization", "Bearer test")], scheme="HTTPS"), [response()]),
    ):
        action["httpGet"]["host"] = "$NODE_IP"
        main, steps = idle(lifecycle={"postStart": action}), [{"status": READY}, {"requests": 1}]
        yield scenario(f"postStart/{name}", [main], steps, responses=responses)
    failing = command(f"{wait_for_file('main')}; echo output; echo error >&2; exit 3")
    for name, action in (
        ("exec-fails", failing),
        ("http-refused", {"httpGet": {"port": 81, "path": "/start"}}),
        ("tcp-is-unsupported", {"tcpSocket": {"port": 81}}),
    ):
        main = stoppable(on_term=":", lifecycle={"postStart": action})
        steps = [{"status": FINISHED}, events(event("Killing"))]
        yield scenario(f"postStart/{name}", [main], steps, restartPolicy="Never")
    main = stoppable(lifecycle={"postStart": command(f"{wait_for_file('main')}; rm /shared/main; exit 3")})
    steps = [{"status": container_is(state=waiting("PostStartHookError"))}]
    yield scenario("back-off/post-start-error", [main], steps, **LONG_GRACE)


def _pre_stop():
    killing, failed = events(event("Killing")), events(event("FailedPreStopHook"))
    for name, action, last in (
        ("exec", command(f"sleep 1; {note('hook')}"), killing),
        ("exec-fails", command(f"{note('hook')}; exit 1"), failed),
        ("exec-not-found", {"exec": {"command": ["/absent"]}}, failed),
        ("sleep", {"sleep": {"seconds": 1}}, killing),
        ("sleep-0", {"sleep": {"seconds": 0}}, killing),
        ("http", http_get("/stop", host="$NODE_IP"), {"requests": 1}),
        ("http-refused", {"httpGet": {"port": 81}}, failed),
    ):
        steps = [*until_up("main"), *deletion(), JOURNAL, last]
        main = stoppable(lifecycle={"preStop": action})
        yield scenario(f"preStop/{name}", [main], steps, responses=[response()], **LONG_GRACE)
    main = stoppable(on_term=":", lifecycle={"preStop": command("exec sleep 1000")})
    steps = [*until_up("main"), *deletion(gracePeriodSeconds=2), killing]
    yield scenario("preStop/exceeds-grace-period", [main], steps, **LONG_GRACE)
    side = sidecar(stoppable("side", lifecycle={"preStop": command(f"{note('hook')}; touch /shared/go")}))
    main = stoppable(lifecycle={"preStop": command(wait_for_file("go"))})
    steps = [*until_up("side", "main"), *deletion(), JOURNAL]
    yield scenario("preStop/sidecar-hook-does-not-wait", [main], steps, init=[side], **LONG_GRACE)
    main = shell(note("main"), lifecycle={"preStop": command(note("hook"))})
    yield scenario("preStop/not-after-exit", [main], [{"status": FINISHED}, JOURNAL], restartPolicy="Never")
