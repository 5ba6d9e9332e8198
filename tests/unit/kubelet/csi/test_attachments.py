"""The kubelet mounts an attachable volume only after it is attached."""

import time
from typing import Any

from cluster.kubelet.csi.attachments import Attachments
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from tests.csi_driver import NAME
from tests.unit.kubelet.csi.kubelet_side import HANDLE, Api


class ApiWithController(Api):
    """Simulates a slow controller: at first the attachment does not exist, and reading it is forbidden."""

    def __init__(self) -> None:
        super().__init__()
        self.reads = 0

    async def get(self, resource: Any, name: str, **how: object) -> Object:
        if resource.plural == "volumeattachments":
            self.reads += 1
            if self.reads < 3:
                raise Forbidden("no relationship found between node 'n1' and this object")
        return await super().get(resource, name, **how)


async def test_kubelet_waits_for_missing_attachment() -> None:
    api, began = ApiWithController(), time.monotonic()
    assert await Attachments(api, "n1").ready(NAME, HANDLE) == {}  # type: ignore[arg-type]
    assert api.reads == 3
    assert time.monotonic() - began >= 0.1
