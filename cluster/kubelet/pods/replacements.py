"""
Containers that are ended for another image or size, and start again at once.

Upstream does both in one step and tells nothing between them: a Pod without probes stays Ready, and its endpoints do
not go and come. Where the new run takes longer than a moment, the end of the old one is told. Pure.
"""

from cluster.kubelet.pods.plan import Observation
from cluster.kubelet.runtime.interface import Container, ContainerState
from cluster.machinery.objects import Object

MOMENT = 2.0  # seconds


class Replacements:
    def __init__(self) -> None:
        self._old: dict[str, str] = {}
        """Name of a container -> id of the run that was ended."""

    def begin(self, spec: Object, run: Container) -> None:
        """With a probe the new run is not ready at first, and nothing is won."""
        if not spec.get("readinessProbe") and not spec.get("startupProbe"):
            self._old[run.name] = run.id

    def silence(self, observed: Observation, now: float) -> float:
        """Seconds for which nothing is told unless the new run is there before; 0: tell. `now`: since the epoch."""
        ended = [
            run.finished_at / 1e9
            for run in observed.containers
            if self._old.get(run.name) == run.id
            and run.state is ContainerState.EXITED
            and not any(other.name == run.name and other.started_at > run.started_at for other in observed.containers)
        ]
        left = max(ended, default=0.0) + MOMENT - now
        return left if 0 < left <= MOMENT else 0.0
