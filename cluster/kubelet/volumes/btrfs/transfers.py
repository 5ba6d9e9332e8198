"""Send an instant copy as a stream, and add a copy from one. Both raise VolumeError or OSError."""

import asyncio
import contextlib
import fcntl
import os
import socket
import sys
import threading
from collections.abc import AsyncGenerator, AsyncIterable, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import msgspec

from cluster.kubelet.volumes.btrfs import frames, receiver, subvolumes
from cluster.kubelet.volumes.btrfs.budget import Budget, Room
from cluster.kubelet.volumes.btrfs.store import FILES, Record, Store, writable_copy
from cluster.kubelet.volumes.volume import VolumeError
from cluster.process.cancellation import run_uninterrupted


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
    store.transfers += 1
    try:
        while frame := await loop.run_in_executor(thread, lambda: next(stream, b"")):
            yield frame
    finally:
        store.transfers -= 1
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
            store.copy_files(transfer.volume, transfer.name)  # it may have been deleted to make room
            yield writer.frame(data)
    sent.result()
    yield writer.frame(b"")


async def receive(
    store: Store, transfer: Transfer, chunks: AsyncIterable[bytes], room: Room, limit: int, size: int = 0
) -> None:
    """`limit` is for all copies of the volume together. Its `size` decides when expendable copies are deleted."""
    async with contextlib.aclosing(_contents(transfer, chunks)) as contents:
        record = await asyncio.to_thread(_checked_record, store, transfer, await anext(contents, b""))
        if await asyncio.to_thread(store.has_copy, transfer.volume, record):
            return
        await asyncio.to_thread(store.require_place, transfer.volume)
        base = await asyncio.to_thread(_base_files, store, transfer)
        budget = Budget(store, transfer.volume, room, limit, size, transfer.base)
        await budget.begin()
        work = await asyncio.to_thread(store.begin)
        store.transfers += 1
        try:
            await run_uninterrupted(asyncio.to_thread(_prepare, work / FILES, base))
            await _apply(contents, work / FILES, base, budget)
            record = msgspec.structs.replace(record, received_bytes=budget.used)
            await run_uninterrupted(asyncio.to_thread(_complete, store, transfer.volume, work, record))
        finally:
            store.transfers -= 1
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


async def _apply(contents: AsyncIterable[bytes], files: Path, base: Path | None, budget: Budget) -> None:
    command = [sys.executable, "-ISB", receiver.__file__, str(files), *([str(base)] if base else [])]
    pipe, (ours, theirs) = asyncio.subprocess.PIPE, socket.socketpair()
    with ours:
        with theirs:
            process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=theirs.fileno(), stderr=pipe)
        assert process.stdin is not None  # noqa: S101 - it is a pipe
        tasks = [asyncio.create_task(_feed(contents, process.stdin)), asyncio.create_task(_grant(ours, budget))]
        try:
            await asyncio.gather(*tasks)
            _, reported = await process.communicate()
            if process.returncode:
                raise VolumeError(reported.decode(errors="replace").strip()[-500:] or "the receiver was killed")
        finally:
            process.stdin.close()
            if process.returncode is None:
                process.kill()
            for task in tasks:
                task.cancel()
            await run_uninterrupted(asyncio.gather(process.wait(), *tasks, return_exceptions=True))


async def _feed(contents: AsyncIterable[bytes], stdin: asyncio.StreamWriter) -> None:
    async for data in contents:
        try:
            stdin.write(data)
            await stdin.drain()
        except ConnectionError:  # the receiver has failed, and says why
            break
    stdin.close()


async def _grant(connection: socket.socket, budget: Budget) -> None:
    """Answer the receiver until it exits."""
    loop = asyncio.get_running_loop()
    connection.setblocking(False)
    while request := await loop.sock_recv(connection, receiver.SPENT.size):
        await budget.grant(*receiver.SPENT.unpack(request))
        await loop.sock_sendall(connection, b"y")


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
        writable_copy(base, files)


def _complete(store: Store, volume: str, work: Path, record: Record) -> None:
    subvolumes.sync(work)
    subvolumes.make_read_only(work / FILES)
    store.add_copy(volume, work, record)
