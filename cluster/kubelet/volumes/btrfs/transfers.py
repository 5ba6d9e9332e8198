"""Send an instant copy as a stream, and add a copy from one. Both raise VolumeError or OSError."""

import asyncio
import contextlib
import fcntl
import os
import sys
import threading
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import msgspec

from cluster.kubelet.volumes.btrfs import frames, receiver, subvolumes
from cluster.kubelet.volumes.btrfs.store import FILES, Record, Store
from cluster.kubelet.volumes.disk_usage import use_below
from cluster.kubelet.volumes.volume import VolumeError
from cluster.process.cancellation import run_uninterrupted

_SYNC_BYTES = 256 * 2**20
_CHECK_BYTES = 16 * 2**20
_INODE_BYTES = 512

RequireRoom = Callable[[], Awaitable[int]]
"""Returns how many bytes a stream may still write, or raises VolumeError."""


@dataclass(frozen=True, slots=True)
class Transfer:
    volume: str
    name: str
    base: str
    key: bytes


class _Header(msgspec.Struct):
    copy: Record
    base_id: str


async def send(store: Store, transfer: Transfer) -> AsyncGenerator[bytes, None]:
    """It has its own threads, because it can take hours."""
    loop, thread, stream = asyncio.get_running_loop(), ThreadPoolExecutor(1), _frames(store, transfer)
    try:
        while frame := await loop.run_in_executor(thread, lambda: next(stream, b"")):
            yield frame
    finally:
        thread.submit(stream.close)
        thread.shutdown(wait=False)


def _frames(store: Store, transfer: Transfer) -> Generator[bytes, None, None]:
    files, base = store.copy_files(transfer.volume, transfer.name), _base_files(store, transfer)
    writer = frames.Writer(transfer.key, transfer.name, transfer.base)
    header = _Header(store.record(transfer.volume, transfer.name), _base_id(store, transfer))
    yield writer.frame(msgspec.json.encode(header))
    reading, writing = os.pipe()
    sent: Future[None] = Future()

    def run() -> None:
        try:
            subvolumes.send(files, base, writing)
        except OSError as error:
            sent.set_exception(error)
        else:
            sent.set_result(None)
        finally:
            os.close(writing)

    with open(reading, "rb") as pipe:
        with contextlib.suppress(PermissionError):  # the host limits the size of pipes
            fcntl.fcntl(reading, fcntl.F_SETPIPE_SZ, frames.MAX_BYTES)
        threading.Thread(target=run, name="btrfs send", daemon=True).start()
        while data := pipe.read(frames.MAX_BYTES):
            yield writer.frame(data)
    sent.result()
    yield writer.frame(b"")


class _Allowance:
    """Keeps a volume's streams from taking the space of other volumes. It measures the base only if in doubt."""

    def __init__(self, limit: int, base: Path | None, base_bytes: int) -> None:
        self._limit, self._base, self._base_bytes, self._streamed = limit, base, base_bytes, 0

    @property
    def used(self) -> int:
        return self._base_bytes + self._streamed

    async def spend(self, size: int) -> None:
        self._streamed += size
        if self.used > self._limit and self._base is not None:
            use = await asyncio.to_thread(use_below, self._base, may_have_mounts=False)
            self._base, self._base_bytes = None, use.bytes + use.inodes * _INODE_BYTES
        if self.used > self._limit:
            raise VolumeError("it is much larger than the claim requests, so expand the claim")


async def receive(
    store: Store, transfer: Transfer, chunks: AsyncIterable[bytes], require_room: RequireRoom, limit: int
) -> None:
    """`limit` is for the bytes of the base and of the stream together."""
    async with contextlib.aclosing(_contents(transfer, chunks)) as contents:
        record = await asyncio.to_thread(_checked_record, store, transfer, await anext(contents, b""))
        if await asyncio.to_thread(store.has_copy, transfer.volume, record):
            return
        await asyncio.to_thread(store.require_place, transfer.volume)
        base = await asyncio.to_thread(_base_files, store, transfer)
        before = await asyncio.to_thread(store.find, transfer.volume, transfer.base)
        allowance = _Allowance(limit, base, before.received_bytes if before else 0)
        work = await asyncio.to_thread(store.begin)
        try:
            await run_uninterrupted(asyncio.to_thread(_prepare, work / FILES, base))
            await _apply(_within_room(store, contents, require_room, allowance), work / FILES, base)
            record = msgspec.structs.replace(record, received_bytes=allowance.used)
            await run_uninterrupted(asyncio.to_thread(_complete, store, transfer.volume, work, record))
        finally:
            store.end(work)


async def _contents(transfer: Transfer, chunks: AsyncIterable[bytes]) -> AsyncGenerator[bytes, None]:
    reader = frames.Reader(transfer.key, transfer.name, transfer.base)
    async for chunk in chunks:
        for data in reader.feed(chunk):
            if not data:
                return
            yield data
            await asyncio.sleep(0)  # one chunk can have hundreds of compressed frames
    raise VolumeError("the stream ended early")


async def _within_room(
    store: Store, contents: AsyncIterable[bytes], require_room: RequireRoom, allowance: _Allowance
) -> AsyncGenerator[bytes, None]:
    """Stop before the file system is full, because other volumes use it. Btrfs counts only data that is on disk."""
    room, unsynced, unchecked = await require_room(), 0, 0
    async for data in contents:
        await allowance.spend(len(data))
        unsynced, unchecked = unsynced + len(data), unchecked + len(data)
        if unsynced > min(room, _SYNC_BYTES):
            await asyncio.to_thread(subvolumes.sync, store.pool.path)
            unsynced, unchecked = len(data), _CHECK_BYTES
        if unchecked >= _CHECK_BYTES:
            room, unchecked = await require_room(), 0
        yield data


async def _apply(contents: AsyncGenerator[bytes, None], files: Path, base: Path | None) -> None:
    command = [sys.executable, "-ISB", receiver.__file__, str(files), *([str(base)] if base else [])]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=asyncio.subprocess.DEVNULL, stderr=pipe)
    assert process.stdin is not None  # noqa: S101 - it is a pipe
    try:
        async with contextlib.aclosing(contents):
            async for data in contents:
                try:
                    process.stdin.write(data)
                    await process.stdin.drain()
                except ConnectionError:  # the receiver has failed, and says why
                    break
        process.stdin.close()
        _, reported = await process.communicate()
        if process.returncode:
            raise VolumeError(reported.decode(errors="replace").strip()[-500:] or "the receiver was killed")
    finally:
        process.stdin.close()
        if process.returncode is None:
            process.kill()
            await run_uninterrupted(process.wait())


def _checked_record(store: Store, transfer: Transfer, data: bytes) -> Record:
    try:
        header = msgspec.json.decode(data, type=_Header)
    except msgspec.DecodeError as error:
        raise VolumeError(f"the stream is invalid: {error}") from error
    if header.base_id != _base_id(store, transfer):
        raise VolumeError(f"the copy {transfer.base} of volume {transfer.volume} is not the one that the source has")
    return msgspec.structs.replace(header.copy, name=transfer.name)


def _base_files(store: Store, transfer: Transfer) -> Path | None:
    return store.copy_files(transfer.volume, transfer.base) if transfer.base else None


def _base_id(store: Store, transfer: Transfer) -> str:
    return store.record(transfer.volume, transfer.base).id if transfer.base else ""


def _prepare(files: Path, base: Path | None) -> None:
    if base is None:
        subvolumes.create(files)
    else:
        subvolumes.snapshot(base, files, read_only=False)


def _complete(store: Store, volume: str, work: Path, record: Record) -> None:
    subvolumes.sync(work)
    subvolumes.make_read_only(work / FILES)
    store.add_copy(volume, work, record)
