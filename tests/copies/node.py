"""
The kubelet's volume API in a process of its own: `python -m tests.copies.node ROOT PORT [FREEZER]`.

It answers at the API server's paths, so the real client works. The cgroup of FREEZER stands for the Pod of all volumes.
"""

import asyncio
import sys
from pathlib import Path

from aiohttp import web

from cluster.kubelet.server import local_volumes
from cluster.kubelet.volumes.local_directories import LocalDirectories


async def main(root, port, *freezers):
    directories = LocalDirectories(Path(root), freezers=lambda _: list(map(Path, freezers)))

    async def handle(request):
        return await local_volumes.answer(directories, request, request.path.partition("/hanse/")[2].split("/"))

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", int(port)).start()
    print("ready", flush=True)
    await asyncio.gather(directories.run(), directories.btrfs.run())


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
