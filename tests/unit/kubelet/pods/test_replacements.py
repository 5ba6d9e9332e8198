"""No status is reported between a planned container stop and its restart, unless the restart is slow."""

from dataclasses import replace

import pytest

from cluster.kubelet.pods.plan import Observation
from cluster.kubelet.pods.replacements import MAX_DELAY, Replacements
from cluster.kubelet.runtime.interface import Container, ContainerState

SECOND = 10**9
RUNS = Container("old", "", "main", 0, ContainerState.RUNNING, started_at=SECOND)
ENDED = replace(RUNS, state=ContainerState.EXITED, finished_at=100 * SECOND)
MADE = Container("new", "", "main", 1, ContainerState.CREATED)
NEW = replace(MADE, state=ContainerState.RUNNING, started_at=100 * SECOND)


@pytest.mark.parametrize(
    ("spec", "runs", "now", "seconds"),
    [
        pytest.param({}, [RUNS], 100.5, 0, id="old instance still stopping"),
        pytest.param({}, [ENDED], 100.5, MAX_DELAY - 0.5, id="old instance exited"),
        pytest.param({}, [MADE, ENDED], 100.5, MAX_DELAY - 0.5, id="new instance created"),
        pytest.param({}, [NEW, ENDED], 100.5, 0, id="the new one runs"),
        pytest.param({}, [replace(NEW, state=ContainerState.EXITED), ENDED], 100.5, 0, id="the new one has crashed"),
        pytest.param({}, [ENDED], 100 + MAX_DELAY, 0, id="slow image pull"),
        pytest.param({}, [ENDED], 50, 0, id="the clock was set back"),
        pytest.param({}, [replace(ENDED, id="other")], 100.5, 0, id="another instance exited"),
        pytest.param({"readinessProbe": {"exec": {}}}, [ENDED], 100.5, 0, id="container has a probe"),
    ],
)
def test_status_delay(spec, runs, now, seconds) -> None:
    replacements = Replacements()
    replacements.begin(spec, RUNS)
    assert replacements.status_delay(Observation(containers=tuple(runs)), now) == seconds
