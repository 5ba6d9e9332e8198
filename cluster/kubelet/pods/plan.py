"""
Plan one sync of a pod: which containers to stop and start, and whether it needs a new sandbox. No I/O.

The inputs are the Pod, the runtime state, the probe results and the time; worker.py executes the plan. Source of the
rules: upstream kuberuntime, computePodActions.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.kubelet.backoff import BackOff, format_seconds
from cluster.kubelet.pods.accessors import (
    RESTART_ALL,
    ContainerKind,
    PodContainer,
    app_containers,
    container_hash,
    crash_key,
    ephemeral_containers,
    full_name,
    init_containers,
    may_restart_all,
    restart_policy,
    restart_rule,
    restarts,
    uses_host_network,
)
from cluster.kubelet.resources.allocation import Granted, Resize, resize_of
from cluster.kubelet.runtime.interface import HASH_ANNOTATION, Container, ContainerState, Sandbox
from cluster.machinery.objects import Object

SECOND = 1_000_000_000


@dataclass(frozen=True, slots=True)
class Observation:
    """A pod's sandboxes and containers in the runtime, newest first."""

    sandboxes: tuple[Sandbox, ...] = ()
    containers: tuple[Container, ...] = ()

    @property
    def sandbox(self) -> Sandbox | None:
        return self.sandboxes[0] if self.sandboxes else None

    def latest(self, name: str) -> Container | None:
        return next((c for c in self.containers if c.name == name), None)

    def last_exited(self, name: str) -> Container | None:
        return next((c for c in self.containers if c.name == name and c.state is ContainerState.EXITED), None)

    def previous(self, name: str) -> Container | None:
        """Return the container instance before the latest."""
        runs = [c for c in self.containers if c.name == name]
        return runs[1] if len(runs) > 1 else None

    @property
    def running(self) -> tuple[Container, ...]:
        return tuple(c for c in self.containers if c.state in (ContainerState.RUNNING, ContainerState.UNKNOWN))


@dataclass(frozen=True, slots=True)
class ProbeResults:
    """Probe results by container ID. A missing ID means that there is no such probe or no result yet."""

    started: frozenset[str] = frozenset()
    """Running, and the startup probe has succeeded or there is none."""
    ready: frozenset[str] = frozenset()
    failed: Mapping[str, str] = field(default_factory=dict)
    """Containers to kill: ID -> "liveness" or "startup"."""


@dataclass(frozen=True, slots=True)
class Start:
    container: PodContainer
    attempt: int
    follows_exit: bool = False
    """Whether an earlier instance has exited, so that this start lengthens the back-off."""


@dataclass(frozen=True, slots=True)
class Kill:
    container: Container
    message: str
    for_resize: bool = False


@dataclass(frozen=True, slots=True)
class Waiting:
    """Why a container does not run now, as shown in its status."""

    reason: str
    message: str = ""


@dataclass(slots=True)
class PodPlan:
    new_sandbox: bool = False
    """Whether to stop the old sandbox and create a new one with `sandbox_attempt`."""
    sandbox_attempt: int = 0
    start: list[Start] = field(default_factory=list)
    kill: list[Kill] = field(default_factory=list)
    reset: list[Container] = field(default_factory=list)
    """All containers to stop and remove, when the entire pod restarts in its sandbox."""
    resize: list[Container] = field(default_factory=list)
    """Running containers whose cgroups have to change."""
    finished: bool = False
    """Whether the pod has finished: no container runs or will be restarted."""
    waiting: dict[str, Waiting] = field(default_factory=dict)
    """Containers in back-off."""
    retry_at: float | None = None
    """When a back-off ends; seconds since the epoch."""


def observe(sandboxes: Sequence[Sandbox], containers: Sequence[Container]) -> Observation:
    return Observation(
        tuple(sorted(sandboxes, key=lambda s: (s.ready, s.created_at, s.attempt), reverse=True)),
        tuple(sorted(containers, key=lambda c: (c.created_at, c.attempt), reverse=True)),
    )


def needs_new_sandbox(pod: Object, observed: Observation) -> bool:
    sandbox = observed.sandbox
    if sandbox is None or not sandbox.ready:
        return True
    return not uses_host_network(pod) and not sandbox.ips


def plan_pod(
    pod: Object,
    observed: Observation,
    probes: ProbeResults,
    backoff: BackOff,
    now: float,
    actuated: Granted | None = None,
) -> PodPlan:
    """
    Compute the plan for one sync.

    `backoff` is only read. `now` is in seconds since the epoch. `actuated` contains the resources currently applied to
    the running containers, if known.
    """
    if needs_new_sandbox(pod, observed):
        return _plan_new_sandbox(pod, observed)
    return _Planner(pod, observed, probes, backoff, now, actuated or {}).plan()


def restarts_all(pod: Object, observed: Observation) -> bool:
    """Return whether a container exited with a code that restarts the entire pod."""
    if not may_restart_all(pod):
        return False
    runs = [(c, observed.latest(c.name)) for c in (*init_containers(pod), *app_containers(pod))]
    return any(
        run is not None and run.state is ContainerState.EXITED and restart_rule(c.spec, run.exit_code) == RESTART_ALL
        for c, run in runs
    )


def _plan_new_sandbox(pod: Object, observed: Observation) -> PodPlan:
    newest = observed.sandbox
    attempt = max((s.attempt for s in observed.sandboxes), default=-1) + 1
    if newest is not None and restart_policy(pod) == "Never" and observed.containers:
        return PodPlan(finished=True)
    wanted = []
    for container in app_containers(pod):
        latest = observed.latest(container.name)
        done = latest is not None and latest.state is ContainerState.EXITED
        if latest is None or not done or restarts(pod, container, latest.exit_code):
            wanted.append(container)
    if not wanted:
        return PodPlan(finished=True)
    plan = PodPlan(new_sandbox=True, sandbox_attempt=attempt)
    inits = init_containers(pod)
    first = inits[:1] if inits else wanted
    plan.start = [_next_start(observed, container) for container in first]
    return plan


def _next_start(observed: Observation, container: PodContainer) -> Start:
    latest = observed.latest(container.name)
    attempt = latest.restart_count + 1 if latest is not None else 0
    return Start(container, attempt, observed.last_exited(container.name) is not None)


class _Planner:
    """Plans one sync of a pod whose sandbox is ready."""

    def __init__(
        self,
        pod: Object,
        observed: Observation,
        probes: ProbeResults,
        backoff: BackOff,
        now: float,
        actuated: Granted,
    ) -> None:
        self.pod, self.observed, self.probes, self.backoff, self.now = pod, observed, probes, backoff, now
        self.actuated = actuated
        newest = observed.sandboxes[0]  # needs_new_sandbox checked that one exists
        self.sandbox = newest
        self.result = PodPlan(sandbox_attempt=newest.attempt)

    def plan(self) -> PodPlan:
        if restarts_all(self.pod, self.observed):
            self.result.reset = list(self.observed.containers)
            return self.result
        for container in ephemeral_containers(self.pod):
            if self.observed.latest(container.name) is None:
                self.result.start.append(Start(container, 0))
        apps = app_containers(self.pod)
        begun = any(self._current(c.name) is not None for c in apps)
        initialized = self._plan_init(begun)
        if self.result.finished or not initialized:
            return self.result
        alive = [self._plan_app(container) for container in apps]
        if not any(alive):
            self.result = PodPlan(finished=True)
        return self.result

    def _current(self, name: str) -> Container | None:
        """Return the latest instance in this sandbox, including one known only from the status (reported_runs.py)."""
        latest = self.observed.latest(name)
        if latest is None or latest.sandbox_id == self.sandbox.id:
            return latest
        ran_until = max(latest.started_at, latest.finished_at) + SECOND  # the status has whole seconds
        return latest if not latest.sandbox_id and ran_until > self.sandbox.created_at else None

    def _plan_init(self, begun: bool) -> bool:
        """Plan the init containers; True when app containers may run."""
        for container in init_containers(self.pod):
            current = self._current(container.name)
            if container.kind is ContainerKind.SIDECAR:
                started = self._plan_sidecar(container, current)
                if not started and not begun:
                    return False
            elif not begun and not self._plan_one_init(container, current):
                return False
        return True

    def _plan_sidecar(self, container: PodContainer, current: Container | None) -> bool:
        if current is None or current.state is not ContainerState.RUNNING:
            self._start(container, current)
            return False
        if kill_reason := self._kill_reason(container, current):
            self._replace(container, Kill(current, f"Init container {container.name} {kill_reason}"))
            return False
        return not self._is_resized_by_restart(container, current) and current.id in self.probes.started

    def _plan_one_init(self, container: PodContainer, current: Container | None) -> bool:
        if current is not None and current.state is ContainerState.RUNNING:
            self._is_resized_by_restart(container, current)
            return False
        if current is not None and current.state is ContainerState.EXITED and current.exit_code == 0:
            return True
        if self._has_finished(container, current):
            self.result.finished = True
            return False
        self._start(container, current)
        return False

    def _plan_app(self, container: PodContainer) -> bool:
        """Plan one app container. Return False if it has finished and will not restart."""
        current, latest = self._current(container.name), self.observed.latest(container.name)
        if current is not None and current.state is ContainerState.RUNNING:
            return self._plan_running_app(container, current)
        if self._has_finished(container, latest):
            return False
        self._start(container, latest)
        return True

    def _has_finished(self, container: PodContainer, last: Container | None) -> bool:
        """Return whether the container will not restart. An instance in an unknown state counts as killed."""
        if last is None or last.state not in (ContainerState.EXITED, ContainerState.UNKNOWN):
            return False
        return not restarts(self.pod, container, last.exit_code if last.state is ContainerState.EXITED else 137)

    def _plan_running_app(self, container: PodContainer, current: Container) -> bool:
        kill_reason = self._kill_reason(container, current)
        if not kill_reason:
            self._is_resized_by_restart(container, current)
            return True
        if (
            _has_changed(container, current)
            or (container.spec.get("restartPolicy") or restart_policy(self.pod)) != "Never"
        ):
            self._replace(container, Kill(current, f"Container {container.name} {kill_reason}, will be restarted"))
            return True
        self.result.kill.append(Kill(current, f"Container {container.name} {kill_reason}"))
        return restarts(self.pod, container, 137)

    def _kill_reason(self, container: PodContainer, current: Container) -> str:
        if _has_changed(container, current):
            return "definition changed"
        probe = self.probes.failed.get(current.id)
        return f"failed {probe} probe" if probe else ""

    def _is_resized_by_restart(self, container: PodContainer, current: Container) -> bool:
        resize = resize_of(self.pod, container.spec, self.actuated)
        if resize is Resize.BY_RESTART:
            message = f"Container {container.name} resize requires restart"
            self._replace(container, Kill(current, message, for_resize=True))
        elif resize is Resize.IN_PLACE:
            self.result.resize.append(current)
        return resize is Resize.BY_RESTART

    def _replace(self, container: PodContainer, kill: Kill) -> None:
        """
        Plan a kill and the next start together, so that the exit code of the killed instance does not decide.

        The back-off counts from the exit before this one. While it lasts, the restart policy decides later.
        """
        self.result.kill.append(kill)
        if kill.for_resize or self._back_off_end(container, self.observed.last_exited(container.name)) is None:
            self.result.start.append(_next_start(self.observed, container))

    def _start(self, container: PodContainer, last: Container | None) -> None:
        """Plan a start, or record that the container is in backoff."""
        if last is not None and last.state is ContainerState.UNKNOWN:
            subject = "Container" if container.kind is ContainerKind.APP else "Init container"
            self.result.kill.append(Kill(last, f'{subject} is in "unknown" state, try killing it before restart'))
        until = self._back_off_end(container, last)
        if until is None:
            self.result.start.append(_next_start(self.observed, container))
            return
        delay = format_seconds(self.backoff.delay(crash_key(container.spec)))
        text = f"back-off {delay} restarting failed container={container.name} pod={full_name(self.pod)}"
        self.result.waiting[container.name] = Waiting("CrashLoopBackOff", text)
        self.result.retry_at = min(until, self.result.retry_at or until)

    def _back_off_end(self, container: PodContainer, last: Container | None) -> float | None:
        """Return when the back-off after the exit of `last` ends, or None if the container may start now."""
        if last is None or last.state is not ContainerState.EXITED:
            return None
        until = self.backoff.wait_until(crash_key(container.spec), last.finished_at / SECOND)
        return until if until is not None and until > self.now else None


def _has_changed(container: PodContainer, current: Container) -> bool:
    known = current.annotations.get(HASH_ANNOTATION)
    return bool(known) and known != container_hash(container.spec)
