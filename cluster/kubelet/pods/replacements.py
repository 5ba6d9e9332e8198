"""
Delay status updates for containers that are restarted immediately for a new image or size. No I/O.

Upstream stops and starts them in one step with no update in between, so a Pod without probes stays Ready and its
endpoints do not flap. If the new instance takes longer than MAX_DELAY, the old one's exit is reported.
"""

from cluster.kubelet.pods.accessors import restarts
from cluster.kubelet.pods.plan import Observation, PodPlan
from cluster.kubelet.runtime.interface import Container, ContainerState
from cluster.machinery.objects import Object

MAX_DELAY = 2.0  # seconds


def has_misleading_exit(pod: Object, plan: PodPlan, observed: Observation) -> bool:
    """
    Return whether the plan has killed a container that it starts again, and the restart policy makes that exit final.

    No status may show this exit, because the API server would then reject every status with the new instance.
    """
    killed = {kill.container.id for kill in plan.kill}
    return any(
        run.id in killed and run.state is ContainerState.EXITED and not restarts(pod, start.container, run.exit_code)
        for start in plan.start
        if (run := observed.latest(start.container.name)) is not None
    )


class Replacements:
    def __init__(self) -> None:
        self._old: dict[str, str] = {}
        """Container name -> ID of the instance that was stopped."""

    def begin(self, spec: Object, run: Container) -> None:
        """Track a replacement, unless a probe would make the new instance unready at first anyway."""
        if not spec.get("readinessProbe") and not spec.get("startupProbe"):
            self._old[run.name] = run.id

    def status_delay(self, observed: Observation, now: float) -> float:
        """Return the seconds for which status updates are still delayed, or 0. `now` is since the epoch."""
        ended = [
            run.finished_at / 1e9
            for run in observed.containers
            if self._old.get(run.name) == run.id
            and run.state is ContainerState.EXITED
            and not any(other.name == run.name and other.started_at > run.started_at for other in observed.containers)
        ]
        left = max(ended, default=0.0) + MAX_DELAY - now
        return left if 0 < left <= MAX_DELAY else 0.0
