"""
The parts of a release transfer that run on a host. This script needs only the standard library of Python 3.9.

`host_commands` sends it on standard input, followed by a call of one function, so keys are never in a command line. A
delta archive contains it as a file, which runs as `python3 FILE BASE TREE`. Errors are printed as one line.
"""

import hashlib
import hmac
import json
import os
import selectors
import socket
import stat
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

DELTA_DIRECTORY = ".delta"
"""The directory of a delta archive that holds this script and REUSED_FILE."""
REUSED_FILE = "reused.json"
"""A list of the path, mode, modification time and SHA-256 of each file that the archive omits."""
_CHUNK = 1 << 20
_PROOF_SIZE = 32
_STALL_SECONDS = 30.0
_MAX_UNAUTHENTICATED = 64


class TransferError(Exception):
    """The data is not what the operator's machine described, or the other host did not appear."""


def call(function: "Callable[..., object]", arguments: "dict[str, Any]") -> None:
    try:
        print(json.dumps(function(**arguments)))  # noqa: T201 - the provisioner reads stdout
    except (OSError, TransferError) as error:
        sys.exit(str(error) or type(error).__name__)


def hash_files(release: str) -> "dict[str, str]":
    """Return the SHA-256 of each readable regular file, by relative path."""
    digests = {}
    for directory, _, names in os.walk(release):
        for path in (os.path.join(directory, name) for name in names):
            digest = hashlib.sha256()
            try:
                for chunk in _read_regular(path):
                    digest.update(chunk)
            except (OSError, TransferError):
                continue  # it cannot be reused, so the operator's machine sends it
            digests[os.path.relpath(path, release)] = digest.hexdigest()
    return digests


def copy_reused(base: str, tree: str) -> None:
    """Complete an unpacked delta archive with files of the release `base`. The bytes that are written are verified."""
    with open(os.path.join(tree, DELTA_DIRECTORY, REUSED_FILE)) as file:
        reused = json.load(file)
    for path, mode, modified, sha256 in reused:
        source, target, digest = os.path.join(base, path), os.path.join(tree, path), hashlib.sha256()
        os.makedirs(os.path.dirname(target), exist_ok=True)
        with open(target, "xb") as out:
            for chunk in _read_regular(source):
                digest.update(chunk)
                out.write(chunk)
        if digest.hexdigest() != sha256:
            raise TransferError(f"{source} has been modified")
        os.chmod(target, mode)
        os.utime(target, (modified, modified))


def _read_regular(path: str) -> "Iterator[bytes]":
    if not stat.S_ISREG(os.lstat(path).st_mode):
        raise TransferError(f"{path} is not a regular file")
    with open(path, "rb") as file:
        while chunk := file.read(_CHUNK):
            yield chunk


def receive(address: str, port: int, key: str, seconds: float, path: str, size: int, sha256: str) -> None:
    """Accept one file from the host that knows `key`. The listener closes when it has connected, or after `seconds`."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.create_server((address, port), family=family) as listener:
        sender = _accept_authenticated(listener, key, seconds)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    digest, left = hashlib.sha256(), size
    with sender, open(path, "wb") as out:
        sender.settimeout(_STALL_SECONDS)
        while left and (chunk := sender.recv(min(left, _CHUNK))):
            digest.update(chunk)
            out.write(chunk)
            left -= len(chunk)
    if digest.hexdigest() != sha256:
        os.unlink(path)
        raise TransferError(f"the last {left} bytes are missing" if left else "the checksum is wrong")


def _accept_authenticated(listener: socket.socket, key: str, seconds: float) -> socket.socket:
    """Challenge all connections concurrently, so that a silent one does not block the sender."""
    deadline = time.monotonic() + seconds
    pending: dict[socket.socket, tuple[bytes, bytearray]] = {}
    with selectors.DefaultSelector() as selector:

        def drop(connection: socket.socket) -> None:
            selector.unregister(connection)
            del pending[connection]
            connection.close()

        selector.register(listener, selectors.EVENT_READ)
        while (left := deadline - time.monotonic()) > 0:
            ready = {selected.fileobj for selected, _ in selector.select(left)}
            for connection in [sock for sock in pending if sock in ready]:
                expected, response = pending[connection]
                try:
                    piece = connection.recv(_PROOF_SIZE - len(response))
                except OSError:
                    piece = b""
                response += piece
                if hmac.compare_digest(response, expected):
                    for other in [sock for sock in pending if sock is not connection]:
                        drop(other)
                    return connection
                if not piece or len(response) == _PROOF_SIZE:
                    drop(connection)
            if listener in ready:
                if len(pending) == _MAX_UNAUTHENTICATED:
                    drop(next(iter(pending)))
                connection, challenge = listener.accept()[0], os.urandom(_PROOF_SIZE)
                pending[connection] = _proof(key, challenge), bytearray()
                selector.register(connection, selectors.EVENT_READ)
                try:
                    connection.sendall(challenge)
                except OSError:
                    drop(connection)
    raise TransferError(f"the sender did not connect within {seconds:g} s")


def send(address: str, port: int, key: str, seconds: float, path: str) -> None:
    """Send a file to a host that runs `receive`, or starts it within `seconds`."""
    with open(path, "rb") as file, _connect(address, port, seconds) as receiver:
        challenge = b""
        while len(challenge) < _PROOF_SIZE:
            if not (piece := receiver.recv(_PROOF_SIZE - len(challenge))):
                raise TransferError(f"{address} closed the connection")
            challenge += piece
        receiver.sendall(_proof(key, challenge))
        receiver.settimeout(_STALL_SECONDS)
        receiver.sendfile(file)


def _connect(address: str, port: int, seconds: float) -> socket.socket:
    deadline = time.monotonic() + seconds
    while True:
        try:
            return socket.create_connection((address, port), timeout=seconds)
        except OSError as error:
            if time.monotonic() > deadline:
                raise TransferError(f"cannot connect to {address} port {port}: {error.strerror or error}") from error
            time.sleep(0.05)


def _proof(key: str, challenge: bytes) -> bytes:
    return hmac.digest(key.encode(), challenge, "sha256")


if __name__ == "__main__" and len(sys.argv) == 3:
    call(copy_reused, {"base": sys.argv[1], "tree": sys.argv[2]})
