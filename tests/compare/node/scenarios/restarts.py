"""Restart policies and rules, by exit code, for app containers, init containers and sidecars."""

from itertools import product

from tests.compare.node.scenarios.building import (
    FINISHED,
    HAS_ADDRESS,
    LONG_GRACE,
    SLEEP,
    UNTIL_READY,
    container_is,
    event,
    events,
    exits_once,
    idle,
    init_is,
    note,
    scenario,
    shell,
    sidecar,
    stoppable,
    until_up,
    wait_for_file,
    waiting,
)
from tests.compare.node.steps import READY

POLICIES = ("Always", "OnFailure", "Never")
RESTARTED = {**READY, **container_is(restartCount=1)}
STARTED = event("Started", "main")
STARTED_AGAIN = event("Started", "main", count=2)


def scenarios():
    return [*_app_containers(), *_init_containers(), *_sidecars(), *_several_containers(), *_new_sandboxes()]


def _restarts(policy, code):
    return policy == "Always" or (policy == "OnFailure" and code != 0)


def _rule(operator, *codes):
    rule = {"action": "Restart", "exitCodes": {"operator": operator, "values": list(codes)}}
    return {"restartPolicy": "Never", "restartPolicyRules": [rule]}


def _one_exit(name, policy, code, is_restarted, **fields):
    steps = [{"status": FINISHED}, events(STARTED)]
    if is_restarted:
        steps = [{"status": RESTARTED}, events(STARTED_AGAIN), {"logs": {"previous": "true"}}]
    return scenario(f"restart/{name}", [exits_once(code, **fields)], steps, restartPolicy=policy)


def _app_containers():
    for policy, code in product(POLICIES, (0, 1, 143, 255)):
        yield _one_exit(f"{policy}-exit-{code}", policy, code, _restarts(policy, code))
    for policy, own, code in product(POLICIES, POLICIES, (0, 1)):
        if _restarts(policy, code) != _restarts(own, code):
            yield _one_exit(
                f"{policy}-container-{own}-exit-{code}", policy, code, _restarts(own, code), restartPolicy=own
            )
    for operator, code in product(("In", "NotIn"), (0, 42)):
        is_restarted = (code == 42) == (operator == "In")
        yield _one_exit(f"rule-{operator}-exit-{code}", "Never", code, is_restarted, **_rule(operator, 42))
    for policy, code in (("Always", 0), ("OnFailure", 2)):
        steps = [{"status": container_is(state=waiting("CrashLoopBackOff"))}, events(event("BackOff"))]
        yield scenario(f"back-off/{policy}-exit-{code}", [shell(f"exit {code}")], steps, restartPolicy=policy)


def _init_containers():
    cases = [(f"{policy}-exit-{code}", policy, code, {}) for policy, code in product(POLICIES, (0, 3))]
    cases += [
        ("Always-container-Never", "Always", 3, {"restartPolicy": "Never"}),
        ("Never-container-OnFailure", "Never", 3, {"restartPolicy": "OnFailure"}),
        ("rule-matches", "Never", 42, _rule("In", 42)),
        ("rule-does-not-match", "Always", 3, _rule("In", 42)),
    ]
    for name, policy, code, fields in cases:
        fails = code == 3 and fields.get("restartPolicy", policy) == "Never"
        steps = [{"status": FINISHED if fails else READY}, events(event("Started", "init" if fails else "main"))]
        init = [exits_once(code, "init", then="exit 0", **fields)]
        yield scenario(f"init/{name}", [idle()], steps, init=init, restartPolicy=policy)
    steps = [
        {"status": init_is("a", state={"running": {}}), "as": "second runs"},
        {"logs": {"container": "main"}},
        {"touch": "go"},
        {"status": READY},
        {"journal": "*main*"},
    ]
    init = [shell(note("z"), "z"), shell(f"{wait_for_file('go')}; {note('a')}", "a"), shell(note("m"), "m")]
    yield scenario("init/order", [shell(f"{note('main')}; {SLEEP}")], steps, init=init)
    init = [shell("true", "first"), shell("exit 4", "second"), shell("true", "third")]
    yield scenario("init/second-fails", [idle()], [{"status": FINISHED}], init=init, restartPolicy="Never")
    steps = [{"status": init_is("init", state=waiting("CrashLoopBackOff"))}, events(event("BackOff"))]
    yield scenario("back-off/init", [idle()], steps, init=[shell("exit 1", "init")])


def _sidecars():
    for policy, code in product(POLICIES, (0, 5)):
        side = sidecar(shell(f"{wait_for_file('go')}; rm /shared/go; exit {code}", "side"))
        restarted = {**READY, **init_is("side", restartCount=1)}
        steps = [UNTIL_READY, {"touch": "go"}, {"status": restarted}, events(event("Started", "side", count=2))]
        yield scenario(f"sidecar/{policy}-exit-{code}", [idle()], steps, init=[side], restartPolicy=policy)
    for name, policy, code, on_term in (
        ("succeeds", "Never", 0, "exit 0"),
        ("succeeds-although-sidecar-fails", "OnFailure", 0, "exit 9"),
        ("succeeds-although-sidecar-is-killed", "Never", 0, ":"),
        ("fails", "Never", 1, "exit 0"),
    ):
        steps = [
            {"until": {"status": {"phase": "[SF]*"}}},
            {"journal": "*"},  # The phase is not terminal before the sidecar has stopped.
            {"status": FINISHED},
            events(event("Killing")),
        ]
        main, side = shell(f"{wait_for_file('side')}; exit {code}"), sidecar(stoppable("side", on_term))
        yield scenario(f"sidecar/job-{name}", [main], steps, init=[side], restartPolicy=policy)
    init = [sidecar(stoppable("side")), shell(f"{wait_for_file('side')}; exit 1", "init")]
    steps = [{"status": FINISHED}, events(event("Killing"))]
    yield scenario("sidecar/later-init-fails", [idle()], steps, init=init, restartPolicy="Never")
    init = [shell("true", "before"), sidecar(idle("side")), shell("true", "after"), sidecar(idle("last"))]
    yield scenario("sidecar/between-init-containers", [idle()], [{"status": READY}, events(STARTED)], init=init)


def _several_containers():
    for first, second in ((0, 0), (0, 1), (2, 1)):
        containers = [shell(f"exit {first}", "web"), shell(f"exit {second}", "app")]
        yield scenario(
            f"containers/exit-{first}-and-{second}", containers, [{"status": FINISHED}], restartPolicy="Never"
        )
    for policy, code in (("Never", 1), ("OnFailure", 0)):
        both = [{"name": "done", "state": {"terminated": {}}}, {"name": "main", "ready": True}]
        steps = [{"status": {"containerStatuses": both}}]
        yield scenario(
            f"containers/{policy}-one-exits", [idle(), shell(f"exit {code}", "done")], steps, restartPolicy=policy
        )


def _new_sandboxes():
    for policy in POLICIES:
        end = FINISHED if policy == "Never" else {**RESTARTED, **HAS_ADDRESS}
        steps = [*until_up("main"), {"killSandbox": None}, {"status": end}, {"journal": "*"}]
        yield scenario(f"sandbox/{policy}", [stoppable(on_term="exit 1")], steps, restartPolicy=policy, **LONG_GRACE)
    done = {"containerStatuses": [{"name": "done", "state": {"terminated": {}}}, {"name": "main", "ready": True}]}
    steps = [
        {"until": {"status": done}},
        {"killSandbox": None},
        {"until": {"status": container_is(restartCount=1, ready=True)}},
        {"journal": "*"},
    ]
    containers, init = [shell(note("done"), "done"), shell("exec sleep 100000")], [shell(note("init"), "init")]
    yield scenario("sandbox/only-init-runs-again", containers, steps, init=init, restartPolicy="OnFailure")
