"""Gives the simulated nodes small disks, which the real kubelet's code for local volumes manages."""

import asyncio
import contextlib
import datetime as dt
import json
import re
from collections.abc import Iterator
from pathlib import Path
from unittest import mock
from urllib.parse import urlencode

from aiohttp import web
from yarl import URL

from cluster.client.rest import ApiClient
from cluster.controller_manager.volumes import kept_deletions, local_capacity, local_provisioner
from cluster.kubelet.kubelet import Kubelet
from cluster.kubelet.server.local_volumes import answer
from cluster.kubelet.volumes.local_usage import Disk, LocalUsage
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.status_errors import ApiError, ServiceUnavailable, from_status

MIB = 2**20
CAPACITY = 40 * MIB
_REAL_DATETIME = dt.datetime
_PATH = re.compile(r"/api/v1/nodes/([^/]+)/proxy/hanse/(.*)")


class Disks:
    def __init__(self, *, on_btrfs: bool = False) -> None:
        """With `on_btrfs`, the caller has mounted a real Btrfs file system at the nodes' folder."""
        self._on_btrfs = on_btrfs
        self.running: dict[str, Kubelet] = {}
        self.other_files: dict[Path, int] = {}
        """What images and logs use, by the directory of a node's volumes."""

    async def run(self, name: str, kubelet: Kubelet) -> None:
        directories = kubelet.local_volumes
        self.running[name] = kubelet
        try:
            loops = [directories.run, directories.keep_inventory, directories.keep_room]
            await asyncio.gather(*(loop() for loop in (*loops, *[directories.btrfs.run] * self._on_btrfs)))
        finally:
            del self.running[name]

    def measure(self, usage: LocalUsage) -> Disk:
        """A file counts once with its snapshots, and what is deleted is free immediately."""
        files = (file for file in usage.root.rglob("*") if file.is_file() and "/.btrfs/work/" not in str(file))
        used = sum(
            size for *_, size in {(each.st_ino, each.st_mtime_ns, each.st_size) for each in map(Path.stat, files)}
        )
        return Disk(CAPACITY, CAPACITY - used - self.other_files.get(usage.root, 0), CAPACITY // 10)

    async def _answer(self, method: str, node: str, path: str, params: dict[str, str], body: bytes) -> bytes:
        if node not in self.running:
            raise ServiceUnavailable(f"node {node} does not respond")
        url = URL(f"/hanse/{path}?{urlencode(params)}")
        request = mock.Mock(method=method, rel_url=url, query=url.query, read=mock.AsyncMock(return_value=body))
        try:
            response = await answer(self.running[node].local_volumes, request, path.split("/"))
        except web.HTTPException as error:
            raise ApiError(error.text, code=error.status) from error
        except (VolumeError, OSError) as error:
            raise ApiError(str(error), code=500) from error
        if response.status != 200:
            raise from_status(json.loads(response.body), response.status)
        return response.body

    @contextlib.contextmanager
    def attached(self) -> Iterator[None]:
        """Lead the requests for the kubelets' volumes here. The control plane never connects to these nodes."""
        send = ApiClient.request

        async def request(client, method, path, **options):
            if match := _PATH.fullmatch(path):
                return await self._answer(method, *match.groups(), options.get("params") or {}, options.get("body"))
            return await send(client, method, path, **options)

        with contextlib.ExitStack() as stack:
            stack.enter_context(mock.patch.object(ApiClient, "request", request))
            stack.enter_context(mock.patch.object(LocalUsage, "disk", lambda usage: self.measure(usage)))
            if self._on_btrfs:  # the records of copies have times, and msgspec encodes no subclass
                stack.enter_context(mock.patch.object(dt, "datetime", _REAL_DATETIME))
            for module in (kept_deletions, local_capacity, local_provisioner):
                stack.enter_context(mock.patch.object(module, "has_kubelet", return_value=True))
            yield
