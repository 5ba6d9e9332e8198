"""
Serve one directory to restic with the part of SFTP that it uses, over any byte stream.

The client is not trusted: it cannot leave the directory, create links or set modes.
Source: draft-ietf-secsh-filexfer-02 (version 3).
"""

import errno
import itertools
import os
import posixpath
import struct
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster.process.atomic_file import sync_path

_INIT, _VERSION, _OPEN, _CLOSE, _READ, _WRITE, _LSTAT, _FSTAT, _SETSTAT, _FSETSTAT = range(1, 11)
_OPENDIR, _READDIR, _REMOVE, _MKDIR, _STAT, _RENAME = 11, 12, 13, 14, 17, 18
_STATUS, _HANDLE, _DATA, _NAME, _ATTRS = range(101, 106)
_OK, _EOF, _NO_SUCH_FILE, _FAILURE, _UNSUPPORTED = 0, 1, 2, 4, 8
_FOR_WRITING = 2
_SIZE_MODE_AND_TIMES = 0b1101
_MAX_PACKET = 256 * 1024
_MAX_HANDLES = 256
_NAMES_PER_PACKET = 200

_Response = tuple[int, bytes]


class _Request:
    def __init__(self, data: bytes) -> None:
        self._data, self._position = data, 0

    def _take(self, size: int) -> bytes:
        self._position += size
        if self._position > len(self._data):
            raise OSError(errno.EPROTO, "truncated SFTP request")
        return self._data[self._position - size : self._position]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self._take(size))

    def string(self) -> bytes:
        return self._take(self.number())


class DirectoryServer:
    def __init__(self, root: Path, *, writable: bool) -> None:
        self._root, self._writable = root, writable
        self._input = bytearray()
        self._handles = (b"%d" % number for number in itertools.count())
        self._files: dict[bytes, int] = {}
        self._incomplete: dict[bytes, Path] = {}
        self._listings: dict[bytes, Iterator[Path]] = {}
        self._handlers: dict[int, Callable[[_Request], _Response | None]] = {
            _OPEN: self._open,
            _CLOSE: self._close,
            _READ: self._read,
            _WRITE: self._write,
            _STAT: lambda request: (_ATTRS, _attributes(self._path(request).stat())),
            _LSTAT: lambda request: (_ATTRS, _attributes(self._path(request).stat())),
            _FSTAT: lambda request: (_ATTRS, _attributes(os.fstat(self._files[request.string()]))),
            _SETSTAT: lambda _: None,
            _FSETSTAT: lambda _: None,
            _OPENDIR: self._open_directory,
            _READDIR: self._read_directory,
            _REMOVE: lambda request: self._changed(self._path(request)).unlink(),
            _MKDIR: lambda request: self._changed(self._path(request)).mkdir(0o700, parents=True, exist_ok=True),
            _RENAME: self._rename,
        }

    def respond(self, data: bytes) -> Iterator[bytes]:
        """Yield the responses to the requests that `data` completes. Raises OSError, for example on a full disk."""
        self._input += data
        while len(self._input) >= 4:
            end = 4 + int.from_bytes(self._input[:4])
            if end > _MAX_PACKET:
                raise OSError(errno.EPROTO, "oversized SFTP request")
            if end > len(self._input):
                break
            request = _Request(bytes(self._input[4:end]))
            del self._input[:end]
            yield _string(self._handle(request))

    def close(self) -> None:
        """Close all files, and delete those that were not written to the end."""
        while self._files:
            os.close(self._files.popitem()[1])
        while self._incomplete:
            self._incomplete.popitem()[1].unlink(missing_ok=True)

    def _handle(self, request: _Request) -> bytes:
        kind, identifier = request.number(1), request.number()
        if kind == _INIT:
            return struct.pack(">BI", _VERSION, 3)
        try:
            response = (
                (self._handlers[kind](request) or _status(_OK)) if kind in self._handlers else _status(_UNSUPPORTED)
            )
        except FileNotFoundError:
            response = _status(_NO_SUCH_FILE)
        except (FileExistsError, KeyError, ValueError, OverflowError):
            response = _status(_FAILURE)
        return struct.pack(">BI", response[0], identifier) + response[1]

    def _path(self, request: _Request) -> Path:
        return self._root / posixpath.normpath("/" + request.string().decode()).lstrip("/")

    def _changed(self, path: Path) -> Path:
        if not self._writable:
            raise PermissionError(errno.EACCES, "the repository is open only for reading")
        return path

    def _new_handle(self) -> bytes:
        if len(self._files) + len(self._listings) >= _MAX_HANDLES:
            raise OSError(errno.EMFILE, f"the client has {_MAX_HANDLES} open files")
        return next(self._handles)

    def _open(self, request: _Request) -> _Response:
        path, handle = self._path(request), self._new_handle()
        if request.number() & _FOR_WRITING:
            self._files[handle] = os.open(self._changed(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            self._incomplete[handle] = path
        else:
            self._files[handle] = os.open(path, os.O_RDONLY)
        return _HANDLE, _string(handle)

    def _close(self, request: _Request) -> None:
        handle = request.string()
        if handle in self._incomplete:
            os.fsync(self._files[handle])
            del self._incomplete[handle]
        if self._listings.pop(handle, None) is None:
            os.close(self._files.pop(handle))

    def _read(self, request: _Request) -> _Response:
        file, offset, size = self._files[request.string()], request.number(8), request.number()
        data = os.pread(file, min(size, _MAX_PACKET), offset)
        return (_DATA, _string(data)) if data else _status(_EOF)

    def _write(self, request: _Request) -> None:
        file, offset, data = self._files[request.string()], request.number(8), request.string()
        while data:
            written = os.pwrite(file, data, offset)
            offset, data = offset + written, data[written:]

    def _open_directory(self, request: _Request) -> _Response:
        handle = self._new_handle()
        self._listings[handle] = iter(sorted(self._path(request).iterdir()))
        return _HANDLE, _string(handle)

    def _read_directory(self, request: _Request) -> _Response:
        entries = []
        for path in self._listings[request.string()]:
            try:
                entries.append(2 * _string(os.fsencode(path.name)) + _attributes(path.stat()))
            except FileNotFoundError:  # another client has renamed or deleted it
                continue
            if len(entries) == _NAMES_PER_PACKET:
                break
        return (_NAME, struct.pack(">I", len(entries)) + b"".join(entries)) if entries else _status(_EOF)

    def _rename(self, request: _Request) -> None:
        source, target = self._changed(self._path(request)), self._path(request)
        if target.exists():
            raise FileExistsError(target)
        source.rename(target)
        sync_path(target.parent)  # `_close` has written the file to disk


def _string(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def _status(code: int) -> _Response:
    return _STATUS, struct.pack(">III", code, 0, 0)


def _attributes(stat: os.stat_result) -> bytes:
    return struct.pack(">IQIII", _SIZE_MODE_AND_TIMES, stat.st_size, stat.st_mode, 0, int(stat.st_mtime))
