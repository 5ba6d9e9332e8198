"""Finds out why the containers of a Pod are not ready, or keep restarting. Pure."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from cluster.controller_manager.pods import is_sidecar
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import Fault, kubectl, ref_to, seconds_of
from cluster.controller_manager.problems.workloads.references import first_missing, in_environment
from cluster.controller_manager.problems.workloads.sources import SECRETS, warnings_about
from cluster.machinery.objects import Object
from cluster.machinery.pod_claims import claims_of_pod
from cluster.problems import Ref

PREPARING_SECONDS = 600.0
"""How long a Pod may pull its images, and an init container may run."""
BOOTING_SECONDS = 60.0
"""How long a container may take to become ready, unless its probes allow more."""
_SHORT_RUN = 60.0
_STABLE_RUN = 600.0
"""After such a run, the kubelet restarts a container without a delay."""
_RESTARTS_WITHIN = 1800.0
_NOT_PULLED = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "ImageInspectError")
_NOT_STARTED = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError", "PostStartHookError")
_AFTER_SIGNAL = (0, 137, 143)
_NODE_RESTARTED = ("Unknown", "ContainerStatusUnknown")


class Container(NamedTuple):
    pod: Object
    spec: Object
    status: Object
    is_init: bool
    """Sidecars do not count."""

    @property
    def title(self) -> str:
        return f"{'Init container' if self.is_init else 'Container'} {self.spec['name']}"

    @property
    def about(self) -> Ref:
        return ref_to("Pod", self.pod)

    def state(self, name: str) -> Object:
        return (self.status.get("state") or {}).get(name) or {}

    @property
    def last_exit(self) -> Object:
        """Empty if it has never exited, or only with its node."""
        exited = self.state("terminated") or (self.status.get("lastState") or {}).get("terminated") or {}
        return {} if exited.get("reason") in _NODE_RESTARTED else exited

    @property
    def last_run(self) -> tuple[float, float]:
        """When the run that ended with `last_exit` began and ended. One that could not start has no length."""
        began, ended = (seconds_of(self.last_exit.get(name)) for name in ("startedAt", "finishedAt"))
        return began if began > 0 else ended, ended

    def logs(self) -> str:
        """Return the command that shows the log of the run before the last restart, if there was one."""
        previous = ("--previous",) if self.status.get("restartCount") else ()
        return kubectl("logs", self.about, "--container", self.spec["name"], *previous)


def containers_of(pod: Object) -> Iterator[Container]:
    """Yield the containers that have a status, in the order in which they start."""
    for specs, statuses in (("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")):
        by_name = {status["name"]: status for status in pod["status"].get(statuses) or ()}
        for spec in pod["spec"].get(specs) or ():
            if spec["name"] in by_name:
                yield Container(pod, spec, by_name[spec["name"]], specs == "initContainers" and not is_sidecar(spec))


def is_looping(container: Container, now: float) -> bool:
    """
    Return whether a container exits again and again without having served.

    Without a readiness probe, it is ready whenever it runs. So a run counts only when it has outlasted the last one.
    """
    if container.status.get("restartCount", 0) < 2 or not container.last_exit:
        return False
    began, ended = container.last_run
    if ended - began >= _STABLE_RUN:
        return False
    if running := container.state("running"):
        has_outlasted = now - seconds_of(running.get("startedAt")) > ended - began + 15
        return not has_outlasted and (ended - began < _SHORT_RUN or not container.status.get("ready"))
    is_finished = container.is_init or container.pod["spec"].get("restartPolicy", "Always") != "Always"
    return not (is_finished and container.last_exit["exitCode"] == 0)


def frequent_restarts(observed: Observed, pod: Object) -> Fault | None:
    """Return why a container keeps restarting although it serves in between."""
    for container in containers_of(pod):
        if container.is_init or container.status.get("restartCount", 0) < 3 or not container.last_exit:
            continue
        began, ended = container.last_run
        if _SHORT_RUN <= ended - began < _RESTARTS_WITHIN and observed.now.timestamp() - ended < _RESTARTS_WITHIN:
            return exit_fault(observed, container)
    return None


def container_fault(observed: Observed, container: Container, unready_since: float) -> Fault | None:
    """Return None if the container is ready, or only waits for its turn."""
    if is_looping(container, observed.now.timestamp()):
        began, ended = container.last_run
        since = began if ended - began < _SHORT_RUN else ended
        return replace(exit_fault(observed, container), since=min(since, unready_since or since))
    if container.status.get("ready"):
        return None
    if container.state("running"):
        return _not_ready(container, unready_since)
    if fault := _not_started(observed, container):
        return replace(fault, since=unready_since)
    if container.last_exit:
        return replace(exit_fault(observed, container), patience=BOOTING_SECONDS)
    return None


def exit_fault(observed: Observed, container: Container) -> Fault:
    exited, ended, title = container.last_exit, container.last_run[1], container.title
    command = container.logs()
    if exited.get("reason") == "OOMKilled":
        limit = ((container.spec.get("resources") or {}).get("limits") or {}).get("memory")
        cause = "OutOfMemory"
        text = (
            f"{title} is killed at its memory limit of {limit}." if limit else f"{title} is killed for lack of memory."
        )
        remedy = "Raise its memory limit." if limit else "Give it a memory request that covers what it uses."
    elif probe := _killing_probe(observed, container):
        cause, text = f"{probe.title()}Probe", f"{title} is restarted, because its {probe} probe fails."
        remedy = "Correct the probe, or allow the container more time. The Pod's Events have the probe's output."
        command = kubectl("describe", container.about)
    elif exited.get("reason") == "StartError":
        cause, text = "StartError", f"{title} cannot be started."
        remedy, command = "Check its command and its mounts.", kubectl("describe", container.about)
    else:
        cause = "InitContainer" if container.is_init else "CrashLoop"
        text, remedy = f"{title} exits with code {exited['exitCode']}.", "Read its log to find out why."
    return Fault(cause, text, remedy, command, ended, is_in_template=True, failed_at=ended)


def _killing_probe(observed: Observed, container: Container) -> str:
    """Return the probe that has ended the last run: it has failed, and the run was long enough for its threshold."""
    (began, ended), path = container.last_run, f"{{{container.spec['name']}}}"
    for warned in warnings_about(observed, container.pod, ("Unhealthy",)):
        kind = warned.cause.reason.removesuffix("Probe").lower()
        probe = container.spec.get(f"{kind}Probe") if kind in ("liveness", "startup") else None
        if not probe or not warned.field_path.endswith(path) or ended - began < _allowance(probe, failures=-1) - 1:
            continue
        # Events are rate limited, so the last one can be about an earlier run.
        if warned.first <= ended and (warned.last >= began or container.last_exit["exitCode"] in _AFTER_SIGNAL):
            return kind
    return ""


def _allowance(probe: Object | None, failures: int = 0) -> float:
    """Return the seconds until a probe has failed as often as it may, and `failures` times more."""
    if not probe:
        return 0.0
    periods = (probe.get("failureThreshold") or 3) + failures
    return float((probe.get("initialDelaySeconds") or 0) + periods * (probe.get("periodSeconds") or 10))


def _not_ready(container: Container, unready_since: float) -> Fault:
    began, title, spec = seconds_of(container.state("running").get("startedAt")), container.title, container.spec
    if container.is_init:
        text, remedy = f"{title} has not finished.", "Read its log to find out what it waits for."
        return Fault("InitContainer", text, remedy, container.logs(), began, PREPARING_SECONDS, is_in_template=True)
    kind = "readiness" if container.status.get("started", True) else "startup"
    fault = Fault(
        f"{kind.title()}Probe",
        f"{title} runs, but does not pass its {kind} probe.",
        "The Pod's Events have the probe's output. If the container needs more time to start, add a startup probe.",
        kubectl("describe", container.about),
        is_in_template=True,
    )
    if kind == "readiness" and unready_since > began + 5:  # it has been ready in this run
        return replace(fault, since=unready_since, caused_by=container.about)  # its node may have paused it
    serving = max(_allowance(spec.get("readinessProbe")), _allowance(spec.get("livenessProbe")))
    return replace(fault, since=began, patience=max(BOOTING_SECONDS, _allowance(spec.get("startupProbe")) + serving))


def _not_started(observed: Observed, container: Container) -> Fault | None:
    pod, about, title = container.pod, container.about, container.title
    reason, describe = container.state("waiting").get("reason"), kubectl("describe", about)
    if reason in _NOT_PULLED:
        named = (each.get("name") for each in pod["spec"].get("imagePullSecrets") or ())
        missing = next((name for name in named if name and not observed.get(SECRETS, name, about.namespace)), "")
        text = f"The image {container.spec.get('image')} cannot be pulled"
        text += f", and the pull Secret {missing} does not exist." if missing else "."
        remedy = "Check the image's name and tag, and the credentials. The Pod's Events have the registry's answer."
        return Fault("ImagePull", text, remedy, describe, is_in_template=True)
    if reason == "CreateContainerConfigError" and (
        fault := first_missing(observed, pod, in_environment(container.spec))
    ):
        return fault
    if reason in _NOT_STARTED:
        text, remedy = f"{title} cannot be started.", "Check its command, its user, its mounts and its hooks."
        return Fault("StartError", text, remedy, describe, is_in_template=True)
    if reason == "Fenced":
        text = f"{title} may not run, because its node cannot confirm that it is the only one to write the data."
        return Fault("Fenced", text, "Restore the node's connection to the cluster.", describe, caused_by=about)
    if reason == "VolumeOverSize":
        claims = claims_of_pod(pod)
        claim = Ref("PersistentVolumeClaim", about.namespace, claims[0]) if len(claims) == 1 else None
        text = f"{title} is stopped, because a volume has outgrown its claim."
        return Fault("VolumeOverSize", text, "Enlarge the claim.", describe, caused_by=claim)
    return None
