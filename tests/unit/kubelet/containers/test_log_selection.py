"""The container instance that `kubectl logs` shows, and the errors when there is none."""

from typing import Any

import pytest

from cluster.kubelet.containers.log_selection import NoLog, logged_run
from cluster.machinery.objects import Object


def status(state: Object, last: Object | None = None, **entry: Any) -> Object:
    return {"containerStatuses": [{"name": "main", "state": state, "lastState": last or {}, **entry}]}


def over(run: str) -> Object:
    return {"terminated": {"exitCode": 1, "containerID": f"containerd://{run}"}}


CRASHED = status({"waiting": {"reason": "CrashLoopBackOff"}}, over("third"), containerID="containerd://third")
RUNNING = status({"running": {}}, over("second"), containerID="containerd://third")


@pytest.mark.parametrize(
    ("seen", "previous", "run"),
    [
        (RUNNING, False, "third"),
        (RUNNING, True, "second"),
        (CRASHED, False, "third"),
        (CRASHED, True, "third"),
        (status(over("only")), False, "only"),
        (status({"terminated": {"exitCode": 137}}, over("before")), False, "before"),
    ],
)
def test_instance_is_selected_from_status(seen: Object, previous: bool, run: str) -> None:
    assert logged_run(seen, "web", "main", previous=previous) == run


def waits(reason: str) -> Object:
    return status({"waiting": {"reason": reason}})


@pytest.mark.parametrize(
    ("seen", "previous", "text"),
    [
        (waits("ErrImagePull"), False, "is waiting to start: image can't be pulled"),
        (waits("ImagePullBackOff"), False, "is waiting to start: trying and failing to pull image"),
        (waits("PodInitializing"), False, "is waiting to start: PodInitializing"),
        (status(over("only")), True, 'previous terminated container "main" in pod "web" not found'),
        ({}, False, "is not available"),
        (status({"terminated": {"exitCode": 137}}), False, "is terminated"),
    ],
)
def test_missing_log_errors(seen: Object, previous: bool, text: str) -> None:
    with pytest.raises(NoLog, match=text):
        logged_run(seen, "web", "main", previous=previous)
