"""`containerStatuses[].user` comes from the runtime. containerd reports it from version 2.0."""

from datetime import UTC, datetime

import pytest

from cluster.kubelet.generated import cri_pb2 as cri
from cluster.kubelet.pods.plan import Observation
from cluster.kubelet.pods.status import StatusInputs, build_status
from cluster.kubelet.runtime.cri_messages import read_container


@pytest.mark.parametrize(
    ("reported", "shown"),
    [
        (None, None),
        ({"linux": {}}, {"linux": {"uid": 0, "gid": 0}}),
        (
            {"linux": {"uid": 1, "gid": 2, "supplemental_groups": [2, 3]}},
            {"linux": {"uid": 1, "gid": 2, "supplementalGroups": [2, 3]}},
        ),
    ],
)
def test_user_is_shown_if_the_runtime_reports_it(reported, shown):
    run = read_container(cri.ContainerStatus(id="c", metadata={"name": "main"}, state=1, user=reported))
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "main"}]}}
    status = build_status(pod, Observation((), (run,)), StatusInputs(datetime.now(UTC), ()))
    assert status["containerStatuses"][0].get("user") == shown
