"""When it is the node's turn to expand a volume. The suite tests/compare/storage covers the expansion itself."""

import pytest

from cluster.kubelet.csi.expansion import NOT_REQUIRED, size_to_reach
from cluster.kubelet.volumes.claims import BoundVolume

GIB = 2**30
VOLUME = {"metadata": {"name": "pv-1"}, "spec": {"capacity": {"storage": "3Gi"}}}


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ("NodeResizePending", "2Gi"), ("NodeResizeInProgress", "2Gi"), ("", ""),
        ("ControllerResizeInProgress", ""), ("ControllerResizeInfeasible", ""), ("NodeResizeInfeasible", ""),
    ],
)  # fmt: skip
def test_node_expansion_depends_on_resize_status(status: str, expected: str) -> None:
    tracked = {"allocatedResources": {"storage": "2Gi"}, "allocatedResourceStatuses": {"storage": status}}
    claim = {"metadata": {}, "spec": {"accessModes": ["ReadWriteMany"]}, "status": {"capacity": {"storage": "1Gi"}}}
    claim["status"] |= tracked
    assert size_to_reach(BoundVolume(VOLUME, claim, False), GIB) == expected


@pytest.mark.parametrize(("size_on_node", "expected"), [(GIB, "3Gi"), (3 * GIB, ""), (0, "")])
def test_volume_capacity_counts_if_resize_status_is_not_tracked(size_on_node: int, expected: str) -> None:
    assert size_to_reach(BoundVolume(VOLUME, {"metadata": {}, "spec": {}}, False), size_on_node) == expected


@pytest.mark.parametrize(
    ("mode", "annotations", "expected"),
    [("ReadWriteMany", {}, "2Gi"), ("ReadWriteMany", {NOT_REQUIRED: "true"}, ""), ("ReadWriteOnce", {}, "")],
)
def test_each_node_expands_a_shared_volume(mode: str, annotations: dict[str, str], expected: str) -> None:
    status = {"capacity": {"storage": "2Gi"}, "allocatedResources": {"storage": "2Gi"}}
    claim = {"metadata": {"annotations": annotations}, "spec": {"accessModes": [mode]}, "status": status}
    assert size_to_reach(BoundVolume(VOLUME, claim, False), GIB) == expected
