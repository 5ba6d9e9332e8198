"""
/hanse/volumes: the API that the `local` StorageClass controller uses to create and delete this node's volumes.

    GET    /hanse/volumes                    {"capacity": BYTES, "available": BYTES, "volumes": {NAME: BYTES}}
    PUT    /hanse/volumes                    the same, after taking the ExpectedVolumes in the body
    PUT    /hanse/volumes/pvc-UID?bytes=N    {"path": …, "limited": whether N is enforced};
                                             507 if this node cannot have it; backing=image or btrfs
                                             409 if the image can only grow when no pod uses it
                                             existing=yes only expands a volume, and fails if that is missing
                                             from=NAME copies another volume: {"path": null} until that finishes,
                                             409 while a pod uses the source, unless live=yes
    DELETE /hanse/volumes/pvc-UID            deleted=TIME keeps a volume that was used after that deletion
    PUT    /hanse/replicas/pvc-UID?bytes=N   create a replica of another node's volume, or reserve more space for it
    DELETE /hanse/replicas/pvc-UID           412 if the directory is not a replica
    PUT    /hanse/retained/pvc-UID           create this volume without a reservation, when it is requested

The other paths are in instant_copies.py and volume_files.py.
"""

import asyncio
from pathlib import Path

import msgspec
import orjson
from aiohttp import web

from cluster.api.storage.expected_volumes import ExpectedVolumes
from cluster.api.storage.local_volumes import Backing, backing_at
from cluster.kubelet.server import instant_copies, volume_files
from cluster.kubelet.server.request_options import query_of
from cluster.kubelet.volumes import project_quotas
from cluster.kubelet.volumes.btrfs.store import HasFiles
from cluster.kubelet.volumes.local_directories import LocalDirectories, NoSpace
from cluster.kubelet.volumes.survey import NAME
from cluster.kubelet.volumes.volume import InUse

MAX_BYTES = 2**63 - 1


async def answer(directories: LocalDirectories, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
    """Handle a request. `parts` is the path after /hanse. Raises HTTPException, VolumeError or OSError."""
    if parts == ["volumes"]:
        if request.method == "PUT":
            await directories.expect(_expected(await request.read()))
        elif request.method != "GET":
            raise web.HTTPMethodNotAllowed(request.method, ["GET", "PUT"])
        capacity = await directories.disk_capacity()
        return _json(capacity._asdict())
    if len(parts) == 2 and parts[0] == "replicas" and NAME.fullmatch(parts[1]):
        return await _replica(directories, request, parts[1])
    if len(parts) == 2 and (request.method, parts[0]) == ("PUT", "retained") and NAME.fullmatch(parts[1]):
        await directories.expect_retained(parts[1])
        return _json({})
    if request.method == "GET" and parts[0:3:2] in (["volumes", "files"], ["volumes", "file"]) and len(parts) == 3:
        return await volume_files.answer(directories, request, parts[1], parts[2])
    if len(parts) != 2 or parts[0] != "volumes":
        return await instant_copies.answer(directories.btrfs, request, parts)
    if not NAME.fullmatch(parts[1]):
        raise web.HTTPNotFound(text="404 page not found\n")
    match request.method:
        case "PUT":
            backing = query_of(request).get("backing", "directory")
            if backing not in list(Backing):
                raise web.HTTPBadRequest(text='query parameter "backing" must be directory, image or btrfs\n')
            as_image, as_btrfs = backing == Backing.IMAGE, backing == Backing.BTRFS
            try:
                if source := query_of(request).get("from", ""):
                    return await _copy(directories, request, parts[1], source, as_image=as_image, as_btrfs=as_btrfs)
                size, must_exist = _bytes(request), query_of(request).get("existing") == "yes"
                path = await directories.make(
                    parts[1], size, as_image=as_image, as_btrfs=as_btrfs, must_exist=must_exist
                )
            except InUse as rejection:
                raise web.HTTPConflict(text=f"{rejection}\n") from rejection
            except NoSpace as rejection:
                raise web.HTTPInsufficientStorage(text=f"{rejection}\n") from rejection
            return _json(await _describe(directories, path, as_image=as_image))
        case "DELETE":
            await directories.delete(parts[1], deleted=query_of(request).get("deleted", ""))
            return _json({})
        case _:
            raise web.HTTPMethodNotAllowed(request.method, ["PUT", "DELETE"])


async def _replica(directories: LocalDirectories, request: web.BaseRequest, name: str) -> web.Response:
    try:
        if request.method == "PUT":
            await directories.make_replica(name, _bytes(request))
        elif request.method == "DELETE":
            await directories.delete(name, only_replica=True)
        else:
            raise web.HTTPMethodNotAllowed(request.method, ["PUT", "DELETE"])
    except NoSpace as rejection:
        raise web.HTTPInsufficientStorage(text=f"{rejection}\n") from rejection
    except HasFiles as rejection:
        raise web.HTTPPreconditionFailed(text=f"{rejection}\n") from rejection
    return _json({})


async def _copy(
    directories: LocalDirectories, request: web.BaseRequest, name: str, source: str, *, as_image: bool, as_btrfs: bool
) -> web.Response:
    """Copy a volume. The response echoes `from`, because an older kubelet would ignore it and create an empty one."""
    if not NAME.fullmatch(source):
        raise web.HTTPBadRequest(text='query parameter "from" must be the name of a volume or snapshot\n')
    live = query_of(request).get("live") == "yes"
    try:
        path = await directories.copy(name, _bytes(request), source, as_image=as_image, as_btrfs=as_btrfs, live=live)
    except FileNotFoundError as rejection:
        raise web.HTTPNotFound(text=f"{rejection}\n") from rejection
    described = {"path": None} if path is None else await _describe(directories, path, as_image=as_image)
    return _json({**described, "from": source})


async def _describe(directories: LocalDirectories, path: Path, *, as_image: bool) -> dict[str, object]:
    if backing_at(str(path)) is Backing.BTRFS:
        is_limited = (await asyncio.to_thread(directories.btrfs.space.limits.status)).is_enabled
    else:
        is_limited = as_image or await asyncio.to_thread(project_quotas.limit_of, path) > 0
    return {"path": str(path), "limited": is_limited}


def _expected(body: bytes) -> ExpectedVolumes:
    try:
        volumes = msgspec.json.decode(body, type=ExpectedVolumes)
    except msgspec.DecodeError as error:
        raise web.HTTPBadRequest(text=f"the body is not a list of volumes: {error}\n") from error
    return {name: volume for name, volume in volumes.items() if NAME.fullmatch(name)}


def _bytes(request: web.BaseRequest) -> int:
    text = query_of(request).get("bytes", "")
    size = int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0
    if not 0 < size <= MAX_BYTES:
        raise web.HTTPBadRequest(text='query parameter "bytes" must be a positive number of bytes\n')
    return size


def _json(document: object) -> web.Response:
    return web.Response(body=orjson.dumps(document), content_type="application/json")
