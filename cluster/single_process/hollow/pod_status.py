"""
The status of a Pod on a simulated Node. No I/O.

This module decides what a container runtime would observe, and the kubelet's own code builds the status from that.
"""

import dataclasses
import datetime as dt
import hashlib
import math
from dataclasses import dataclass

from cluster.kubelet.containers.specs import supplemental_groups
from cluster.kubelet.pods.accessors import ContainerKind, PodContainer, all_containers, restart_policy, restarts
from cluster.kubelet.pods.plan import Observation, ProbeResults, Waiting
from cluster.kubelet.pods.status import StatusInputs, build_status
from cluster.kubelet.runtime.interface import Container, ContainerState, LinuxUser, Sandbox
from cluster.machinery.objects import Object, is_being_deleted
from cluster.waiting import backoff_delay

RUN_SECONDS = "hollow.hanse.io/run-seconds"
EXIT_CODE = "hollow.hanse.io/exit-code"
DEFAULT_RUN_SECONDS = 1.0
_LONGEST_BACKOFF = 300.0
_TERMINATED = 143
"""The exit code of a process that SIGTERM ended."""
_DEADLINE = ("DeadlineExceeded", "Pod was active on the node longer than the specified deadline")


@dataclass(frozen=True, slots=True)
class Script:
    """What the app containers of a Pod do."""

    seconds: float
    """The time until they exit; infinite if they keep running."""
    exit_code: int


def run_seconds(text: str) -> float:
    """Parse a number of seconds or `forever`. Raises ValueError."""
    if text != "forever" and not text.replace(".", "", 1).isdecimal():
        raise ValueError(f"{text!r} is neither a number of seconds nor 'forever'")
    return math.inf if text == "forever" else float(text)


def script_of(pod: Object, job_seconds: float) -> Script:
    """Pods of Jobs, recycler Pods, Helm hooks and annotated Pods exit. Raises ValueError for a bad annotation."""
    metadata = pod["metadata"]
    notes = metadata.get("annotations") or {}
    owners = {owner["kind"] for owner in metadata.get("ownerReferences") or ()}
    is_task = restart_policy(pod) != "Always" and (
        bool(owners & {"Job", "PersistentVolume"}) or "helm.sh/hook" in notes
    )
    code = notes.get(EXIT_CODE, "0")
    if not (code.isdecimal() and len(code) <= 3 and int(code) <= 255):
        raise ValueError(f"annotation {EXIT_CODE} is {code!r}; expected a number from 0 to 255")
    if RUN_SECONDS in notes:
        try:
            return Script(run_seconds(notes[RUN_SECONDS]), int(code))
        except ValueError as error:
            raise ValueError(f"annotation {RUN_SECONDS}: {error}") from error
    if EXIT_CODE in notes:
        return Script(DEFAULT_RUN_SECONDS, int(code))
    return Script(job_seconds if is_task else math.inf, 0)


def simulate(
    pod: Object, *, host_ip: str, pod_ip: str, started: float, now: float, job_seconds: float = DEFAULT_RUN_SECONDS
) -> tuple[Object, float]:
    """Return the Pod's status at `now`, and the time of its next change (or infinity). Times are Unix times."""
    inputs = StatusInputs(dt.datetime.fromtimestamp(now, dt.UTC), (host_ip,))
    metadata = pod["metadata"]
    sandbox = Sandbox(metadata["uid"], metadata["name"], metadata["namespace"], metadata["uid"], 0, True, 0, (pod_ip,))
    try:
        script = script_of(pod, job_seconds)
    except ValueError as error:
        stuck = {container.name: Waiting("CreateContainerConfigError", str(error)) for container in all_containers(pod)}
        inputs = dataclasses.replace(inputs, waiting=stuck, ended=is_being_deleted(pod))
        return build_status(pod, Observation((sandbox,)), inputs), math.inf
    deadline = started + (pod["spec"].get("activeDeadlineSeconds") or math.inf)
    histories = {
        container.name: _history(pod, container, script, started, min(now, deadline))
        for container in all_containers(pod)
    }
    finished = all(histories[container["name"]].is_over for container in pod["spec"]["containers"])
    ended = finished or now >= deadline or is_being_deleted(pod)
    runs = [_stopped(run, now) if ended else run for history in histories.values() for run in history.runs]
    running = frozenset(run.id for run in runs if run.state is ContainerState.RUNNING)
    inputs = dataclasses.replace(
        inputs,
        probes=ProbeResults(started=running, ready=running),
        waiting={name: history.waiting for name, history in histories.items() if history.waiting and not ended},
        ended=ended,
        verdict=_DEADLINE if now >= deadline and not finished else None,
    )
    status = build_status(pod, Observation((sandbox,), tuple(runs)), inputs)
    if ended:
        return status, math.inf
    return status, min(deadline, *(history.changes_at for history in histories.values()))


@dataclass(frozen=True, slots=True)
class _History:
    runs: tuple[Container, ...]
    """The latest run of a container, followed by the one before it."""
    changes_at: float = math.inf
    waiting: Waiting | None = None
    is_over: bool = False


def _history(pod: Object, container: PodContainer, script: Script, began: float, now: float) -> _History:
    if container.kind is ContainerKind.INIT:
        return _History((_exited(_run(pod, container, 0, began), began, 0),), is_over=True)
    seconds = script.seconds if container.kind is ContainerKind.APP else math.inf
    attempt, backoff = 0, 1.0
    before: tuple[Container, ...] = ()
    while True:
        run, ends = _run(pod, container, attempt, began), began + seconds
        if now < ends:
            return _History((run, *before), ends)
        run = _exited(run, ends, script.exit_code)
        if not restarts(pod, container, script.exit_code):
            return _History((run, *before), is_over=True)
        began = ends + backoff
        if now < began:
            text = f"back-off {backoff:.0f}s restarting failed container={container.name}"
            return _History((run, *before), began, Waiting("CrashLoopBackOff", text))
        attempt, backoff, before = attempt + 1, backoff_delay(attempt + 2, 1, _LONGEST_BACKOFF), (run,)


def _run(pod: Object, container: PodContainer, attempt: int, began: float) -> Container:
    uid, image = pod["metadata"]["uid"], container.spec.get("image", "")
    return Container(
        _digest(f"{uid}/{container.name}/{image}/{attempt}"),
        uid,
        container.name,
        attempt,
        ContainerState.RUNNING,
        started_at=int(began * 1e9),
        image=image,
        image_id=image if "@" in image else f"sha256:{_digest(image)}",
        user=_user(pod, container),
    )


def _user(pod: Object, container: PodContainer) -> LinuxUser:
    """Return the identity that the security contexts specify. An image's user is assumed to be root."""
    context = (pod["spec"].get("securityContext") or {}) | (container.spec.get("securityContext") or {})
    gid = context.get("runAsGroup") or 0
    return LinuxUser(context.get("runAsUser") or 0, gid, tuple(dict.fromkeys((gid, *supplemental_groups(pod)))))


def _exited(run: Container, moment: float, code: int) -> Container:
    return dataclasses.replace(run, state=ContainerState.EXITED, finished_at=int(moment * 1e9), exit_code=code)


def _stopped(run: Container, moment: float) -> Container:
    return _exited(run, moment, _TERMINATED) if run.state is ContainerState.RUNNING else run


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
