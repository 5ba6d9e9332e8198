"""
The API that reads the files of a local volume, below /hanse. Its client is cluster/data/files/on_nodes.py.

    GET volumes/NAME/files?copy=COPY&path=/a&recursive=yes  the entry at the path and those in it, or []
    GET volumes/NAME/file?copy=COPY&path=/a/b               the bytes of a regular file

Without a copy, they read the volume's own files.
"""

import asyncio
import logging

import msgspec
from aiohttp import web

from cluster.data.files.entries import clean_path
from cluster.kubelet.server.copy_streams import volume_name
from cluster.kubelet.server.request_options import query_of
from cluster.kubelet.volumes import browsing
from cluster.kubelet.volumes.local_directories import LocalDirectories
from cluster.kubelet.volumes.sub_paths import OutsideVolume
from cluster.kubelet.volumes.volume import VolumeError

log = logging.getLogger(__name__)

_CHUNK_BYTES = 2**20


async def answer(
    directories: LocalDirectories, request: web.BaseRequest, volume: str, endpoint: str
) -> web.StreamResponse:
    """Raises HTTPException or OSError."""
    query = query_of(request)
    try:
        path = clean_path(query.get("path", ""))
        root = await asyncio.to_thread(browsing.root_of, directories, volume_name(volume), query.get("copy", ""))
        if endpoint == "files":
            found = await asyncio.to_thread(browsing.entries, root, path, recursive=query.get("recursive") == "yes")
            return web.Response(body=msgspec.json.encode(found), content_type="application/json")
        file = await asyncio.to_thread(browsing.open_file, root, path)
    except (ValueError, VolumeError) as error:
        raise web.HTTPBadRequest(text=f"{error}\n") from error
    except (OutsideVolume, FileNotFoundError, NotADirectoryError) as error:
        raise web.HTTPNotFound(text="the file does not exist, or its path has a symbolic link\n") from error
    with file:
        response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
        await response.prepare(request)
        try:
            while chunk := await asyncio.to_thread(file.read, _CHUNK_BYTES):
                await response.write(chunk)
        except OSError as error:  # the status has been sent, so only a broken connection can show the failure
            log.warning("cannot send a file of volume %s: %s", volume, error)
            if request.transport is not None:
                request.transport.abort()
    return response
