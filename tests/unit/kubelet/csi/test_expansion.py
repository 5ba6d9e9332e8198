"""Volume expansion: when the node must act, and the claim's status when the driver fails."""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from cluster.kubelet.csi.expansion import bytes_to_reach
from cluster.kubelet.volumes.claims import BoundVolume
from cluster.machinery.objects import Object
from tests.csi_driver import DirectoryDriver
from tests.unit.kubelet.csi.test_killed_kubelet import Api, claim, kubelet, pod


class ApiWithClaim(Api):
    """Records the patches to a claim's status."""

    def __init__(self) -> None:
        super().__init__()
        self.told: list[Object] = []

    async def patch(self, resource: Any, name: str, patch: Object, **how: object) -> Object:
        if resource.plural == "persistentvolumeclaims":
            self.told.append(patch["status"])
            return {}
        return await super().patch(resource, name, patch, **how)


@pytest.fixture
def directory() -> Iterator[Path]:
    """A short temporary path, because socket paths are limited to 107 characters."""
    with tempfile.TemporaryDirectory(prefix="hanse-") as made:
        yield Path(made)


def grown(turn: str) -> BoundVolume:
    """Return an expanded volume. `turn` is the claim's resize status, empty for an older external-resizer."""
    bound = claim("Filesystem")
    states = {"allocatedResourceStatuses": {"storage": turn}} if turn else {}
    return bound._replace(claim={**bound.claim, "status": {**bound.claim["status"], **states}})


@pytest.mark.parametrize(
    ("turn", "is_due"),
    [
        ("", True), ("NodeResizePending", True), ("NodeResizeInProgress", True),
        ("ControllerResizeInProgress", False), ("ControllerResizeInfeasible", False), ("NodeResizeInfeasible", False),
    ],
)  # fmt: skip
def test_node_expansion_depends_on_resize_status(turn: str, is_due: bool) -> None:
    assert bytes_to_reach(grown(turn)) == (2**30 if is_due else 0)


@pytest.mark.parametrize(
    ("turn", "status", "given_back"),
    [
        ("NodeResizePending", grpc.StatusCode.OUT_OF_RANGE, True),
        ("NodeResizePending", grpc.StatusCode.INTERNAL, False),
        ("", grpc.StatusCode.OUT_OF_RANGE, False),
    ],
)
async def test_infeasible_expansion_is_reported_in_claim(
    directory: Path, turn: str, status: grpc.StatusCode, given_back: bool
) -> None:
    """Once the kubelet gives up, the resizer starts over with the claim's current request."""
    api = ApiWithClaim()
    async with DirectoryDriver(directory, mounts=False).running() as driver, kubelet(directory, api, driver) as service:
        driver.failures["NodeExpandVolume"] = status
        await service.volumes.claimed(pod("p1"), grown(turn))
    assert driver.calls[-1] == "Expand", "the volume is mounted all the same"
    if not given_back:
        assert api.told == []
        return
    [told] = api.told
    assert told["allocatedResourceStatuses"] == {"storage": "NodeResizeInfeasible"}
    [condition] = told["conditions"]
    assert (condition["type"], condition["status"]) == ("NodeResizeError", "True")
    assert condition["message"] == "failed to expand pvc with rpc error: code = OutOfRange desc = not today"
