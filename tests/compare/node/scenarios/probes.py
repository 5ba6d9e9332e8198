"""Startup, liveness and readiness probes with exec, TCP and gRPC actions, and readiness gates."""

from itertools import product

from tests.compare.node.probe_targets import EMPTY_GRPC_PORT, GRPC_PORT, HTTP_PORT
from tests.compare.node.scenarios.building import (
    FINISHED,
    LONG_GRACE,
    SLEEP,
    UNTIL_READY,
    command,
    container_is,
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
)
from tests.compare.node.steps import READY

RESULT = {"probeResult": None}
RUNNING = {"running": {}}


def scenarios():
    return [*_actions(), *_kills(), *_transitions(), *_gates()]


def _actions():
    variables = [
        {"name": "PLAIN", "value": "plain"},
        {"name": "NESTED", "value": "$(PLAIN)"},
        {"name": "FIELD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
    ]
    on_node = {"hostNetwork": True}
    for name, action, fields, spec in (
        ("exec-succeeds", command("true"), {}, {}),
        ("exec-without-output", command("exit 1"), {}, {}),
        ("exec-with-output", command("echo error >&2; echo output; exit 2"), {}, {}),
        ("exec-with-long-output", command("seq 5000; exit 1"), {}, {}),
        ("exec-not-found", {"exec": {"command": ["/absent"]}}, {}, {}),
        ("exec-times-out", {**command("exec sleep 1000"), "timeoutSeconds": 1}, {}, {}),
        ("exec-variables", command("echo '$(PLAIN) $(NESTED) $(FIELD) $(X) $$(PLAIN)'; false"), {"env": variables}, {}),
        ("tcp-open", {"tcpSocket": {"port": HTTP_PORT}}, {}, on_node),
        ("tcp-host", {"tcpSocket": {"port": "web", "host": "$NODE_IP"}}, _named_port(HTTP_PORT), {}),
        ("tcp-refused", {"tcpSocket": {"port": 81}}, {}, {}),
        ("tcp-unknown-port-name", {"tcpSocket": {"port": "absent"}}, {}, {}),
        ("http-refused", {"httpGet": {"port": "web", "path": "/ready"}}, _named_port(81), {}),
        ("grpc-serving", {"grpc": {"port": GRPC_PORT}}, {}, on_node),
        ("grpc-service", {"grpc": {"port": GRPC_PORT, "service": "serving"}}, {}, on_node),
        ("grpc-not-serving", {"grpc": {"port": GRPC_PORT, "service": "not-serving"}}, {}, on_node),
        ("grpc-unknown-status", {"grpc": {"port": GRPC_PORT, "service": "unknown"}}, {}, on_node),
        ("grpc-unknown-service", {"grpc": {"port": GRPC_PORT, "service": "absent"}}, {}, on_node),
        ("grpc-unimplemented", {"grpc": {"port": EMPTY_GRPC_PORT}}, {}, on_node),
        ("grpc-refused", {"grpc": {"port": 81}, "timeoutSeconds": 2}, {}, {}),
    ):
        main = idle(readinessProbe=probe({}, periodSeconds=5) | action, **fields)
        yield scenario(f"probe/{name}", [main], [RESULT], **spec)


def _named_port(port):
    return {"ports": [{"name": "web", "containerPort": port, "protocol": "TCP"}]}


def _fails_once(container="main", **fields):
    """A probe that fails for the first instance of a `stoppable` container."""
    script = f"{wait_for_file(container)}; test -e /shared/probed || {{ touch /shared/probed; echo broken; exit 1; }}"
    return probe(command(script), failureThreshold=1, **fields)


def _kills():
    restarted = [{"status": {**READY, **container_is(restartCount=1)}}, events(event("Started", "main", count=2))]
    finished = [{"status": FINISHED}, events(event("Killing"))]
    for kind, policy, code in product(("liveness", "startup"), ("Always", "OnFailure", "Never"), (0, 1)):
        if kind == "liveness" or code == 0:
            main = stoppable(on_term=f"exit {code}", **{f"{kind}Probe": _fails_once()})
            steps = finished if policy == "Never" else restarted
            yield scenario(f"probe/{kind}-{policy}-exit-{code}", [main], steps, restartPolicy=policy, **LONG_GRACE)
    main = stoppable(on_term=":", livenessProbe=_fails_once(terminationGracePeriodSeconds=1))
    yield scenario("probe/liveness-grace-period", [main], restarted, **LONG_GRACE)
    main = stoppable(livenessProbe=_fails_once(), lifecycle={"preStop": command(note("preStop"))})
    yield scenario("probe/liveness-runs-pre-stop", [main], [*restarted, {"journal": "*"}], **LONG_GRACE)
    main = stoppable(livenessProbe=_fails_once(), restartPolicy="OnFailure")
    yield scenario("probe/liveness-container-OnFailure", [main], restarted, restartPolicy="Never", **LONG_GRACE)
    both = [{"name": "main", "state": {"terminated": {}}}, {"name": "other", "ready": True}]
    steps = [{"status": {"containerStatuses": both}}, events(event("Killing"), event("Started", "other"))]
    containers = [idle("other"), stoppable(livenessProbe=_fails_once())]
    yield scenario("probe/liveness-Never-beside-another", containers, steps, restartPolicy="Never", **LONG_GRACE)
    for kind in ("liveness", "startup"):
        side = sidecar(stoppable("side", **{f"{kind}Probe": _fails_once("side")}))
        last = events(event("Started", "side", count=2), event("Started", "main"))
        steps = [{"status": {**READY, **init_is("side", restartCount=1)}}, last]
        yield scenario(f"probe/sidecar-{kind}", [idle()], steps, init=[side], restartPolicy="Never", **LONG_GRACE)
    counted = command(f"{note('probe')}; test $(wc -l < /shared/journal) -gt 3")
    main = stoppable(livenessProbe=probe(counted, failureThreshold=3), lifecycle={"preStop": command(note("preStop"))})
    steps = [{"until": {"status": FINISHED}}, {"journal": "*"}]
    yield scenario("probe/failure-threshold", [main], steps, restartPolicy="Never", **LONG_GRACE)


def _transitions():
    go = probe(command("test -e /shared/go"), failureThreshold=1000)
    released = [{"touch": "go"}, {"status": READY}]
    unhealthy = {"untilEvent": event("Unhealthy")}
    for kind in ("startup", "readiness"):
        steps = [unhealthy, {"status": container_is(state=RUNNING), "as": "before"}, *released]
        yield scenario(f"probe/{kind}-succeeds-later", [idle(**{f"{kind}Probe": go})], steps)
        before = {**init_is("side", state=RUNNING), **(container_is(ready=True) if kind == "readiness" else {})}
        steps = [unhealthy, {"status": before, "as": "before"}, *released]
        yield scenario(
            f"probe/sidecar-{kind}-succeeds-later",
            [idle()],
            steps,
            init=[sidecar(idle("side", **{f"{kind}Probe": go}))],
        )
    main = idle(startupProbe=go, livenessProbe=probe(command("test -e /shared/go"), failureThreshold=1))
    steps = [{"untilEvent": event("Unhealthy", count=3)}, *released, events(event("Unhealthy", count=3))]
    yield scenario("probe/startup-delays-liveness", [main], steps)
    main = idle(readinessProbe=probe(command("test ! -e /shared/go"), failureThreshold=2))
    steps = [UNTIL_READY, {"touch": "go"}, {"status": container_is(ready=False)}, events(event("Unhealthy"))]
    yield scenario("probe/readiness-is-lost", [main], steps)
    # Only the first three runs succeed, and the later ones do not reach the failure threshold.
    counted = command(f"echo >> /shared/runs; test $(wc -l < /shared/runs) -le 3 && {note('success')}")
    main = idle(readinessProbe=probe(counted, successThreshold=3, failureThreshold=1000))
    yield scenario("probe/success-threshold", [main], [UNTIL_READY, {"journal": "*"}])
    main = stoppable(livenessProbe=probe(command("false"), failureThreshold=1, initialDelaySeconds=3000))
    yield scenario("probe/initial-delay", [main], [*until_up("main"), {"untilAge": 3}, {"status": READY}])
    main = shell(f"httpd -p 8080 -h /etc; {SLEEP}", readinessProbe=probe({"httpGet": {"port": 8080, "path": "passwd"}}))
    yield scenario("probe/server-in-container", [main], [{"status": READY}])


def _gates():
    def set_gate(value):
        body = {"status": {"conditions": [{"type": "test/gate", "status": value}]}}
        return {"patch": {"subresource": "status", "body": body}}

    def unready(message):
        return {"conditions": [{"type": "Ready", "reason": "ReadinessGatesNotReady", "message": message}]}

    steps = [
        {"status": unready("*does not exist*"), "as": "absent"},
        set_gate("False"),
        {"status": unready("*but False"), "as": "false"},
        set_gate("True"),
        {"status": READY},
        set_gate("Unknown"),
        {"status": unready("*but Unknown"), "as": "unknown"},
    ]
    yield scenario("gate/changes", [idle()], steps, readinessGates=[{"conditionType": "test/gate"}])
    gates = [{"conditionType": "test/one"}, {"conditionType": "test/two"}]
    yield scenario("gate/two", [idle()], [{"status": unready("*")}], readinessGates=gates)
    gates = [{"conditionType": "Initialized"}, {"conditionType": "PodReadyToStartContainers"}]
    steps = [{"status": {"conditions": [{"type": "ContainersReady", "status": "True"}]}}]
    yield scenario("gate/own-conditions", [idle()], steps, readinessGates=gates)
