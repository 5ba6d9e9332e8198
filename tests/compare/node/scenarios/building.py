"""Containers, conditions and steps from which the scenarios are built."""

from tests.compare.node.steps import READY
from tests.compare.suite import Scenario

SHARED = [{"name": "shared", "mountPath": "/shared"}]
"""Mounts the scenario's directory, which outlives restarts and the Pod."""
FINISHED = {"phase": "[SF]*", "conditions": [{"type": "PodReadyToStartContainers", "status": "False"}]}
HAS_ADDRESS = {"podIP": "?*"}
UNTIL_READY = {"until": {"status": READY}}
LONG_GRACE = {"terminationGracePeriodSeconds": 600}
SLEEP = "sleep 100000 & wait"


def scenario(name, containers, steps, *, init=(), objects=(), metadata=None, responses=(), **spec):
    spec = {"containers": containers, **({"initContainers": list(init)} if init else {}), **spec}
    if any(SHARED[0] in container.get("volumeMounts", ()) for container in (*init, *containers)):
        spec["volumes"] = [{"name": "shared", "hostPath": {"path": "$DIRECTORY"}}, *spec.get("volumes", ())]
    pod = {"metadata": metadata or {}, "spec": spec}
    return Scenario(name, {"pod": pod, "objects": list(objects), "responses": list(responses), "steps": steps})


def shell(script, name="main", **fields):
    mounts = {"volumeMounts": SHARED} if "/shared" in script + str(fields) else {}
    return {"name": name, "command": ["sh", "-c", script], **mounts, **fields}


def idle(name="main", **fields):
    """A container that runs until SIGTERM."""
    return shell(f"trap 'exit 0' TERM; {SLEEP}", name, **fields)


def stoppable(name="main", on_term="exit 0", **fields):
    """A container that notes SIGTERM in the journal. It creates /shared/NAME and prints `up` when its trap is set."""
    trap = f"trap '{note(f'{name} TERM')}; {on_term}' TERM"
    return shell(f"{trap}; touch /shared/{name}; echo up; while :; do {SLEEP}; done", name, **fields)


def exits_once(code, name="main", then=SLEEP, **fields):
    """A container whose first instance exits with the code, and whose second runs `then`."""
    first = f"test -e /shared/{name} || {{ touch /shared/{name}; echo first; exit {code}; }}"
    return shell(f"{first}; echo second; {then}", name, **fields)


def sidecar(container):
    return {**container, "restartPolicy": "Always"}


def note(text):
    return f"echo {text} >> /shared/journal"


def wait_for_file(name):
    return f"until test -e /shared/{name}; do sleep 0.2; done"


def command(script):
    return {"exec": {"command": ["sh", "-c", script]}}


def probe(action, **fields):
    """A probe that runs every second and does not time out on a busy machine."""
    return {**action, "periodSeconds": 1, "timeoutSeconds": 60, **fields}


def container_is(name="main", field="containerStatuses", **fields):
    """A status pattern for one container."""
    return {field: [{"name": name, **fields}]}


def init_is(name, **fields):
    return container_is(name, "initContainerStatuses", **fields)


def waiting(reason):
    return {"waiting": {"reason": reason}}


def event(reason, container="", **fields):
    """An Event pattern."""
    return {"reason": reason, **({"involvedObject": {"fieldPath": f"*{{{container}}}"}} if container else {}), **fields}


def events(*patterns):
    return {"events": list(patterns)}


def until_up(*names):
    return [{"logs": {"container": name, "until": "up\n"}, "as": f"{name} is up"} for name in names]


def deletion(**options):
    """Steps that delete the Pod and observe its last status."""
    return [{"delete": {"options": options}}, {"untilGone": None}, {"status": {}, "as": "last status"}]
