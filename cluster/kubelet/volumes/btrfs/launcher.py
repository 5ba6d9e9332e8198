"""
Fork a receiver for each stream, because starting Python costs more than applying a small stream.

Standard input is a socket to the kubelet, and this program ends when that closes. Each message has the arguments of a
receiver and its three standard descriptors. This process never reads a stream, so one cannot affect a later receiver.
Like the receiver, it imports only the standard library.
"""

import os
import signal
import socket
from collections.abc import Callable, Sequence
from typing import NoReturn

SEPARATOR = b"\0"
"""Divides the arguments. In a receiver's standard error, it precedes the exit code, which only a parent could read."""
_MESSAGE_BYTES = 2**14
Program = Callable[..., str | int | None]
"""Returns what `sys.exit` takes."""


def serve(program: Program) -> None:
    signal.signal(signal.SIGCHLD, lambda *_: _reap())
    with socket.socket(fileno=0) as kubelet:
        while True:
            message, descriptors, _, _ = socket.recv_fds(kubelet, _MESSAGE_BYTES, 3)
            if not message:
                return
            if not os.fork():
                _run(program, list(map(os.fsdecode, message.split(SEPARATOR))), descriptors)
            for descriptor in descriptors:
                os.close(descriptor)


def _reap() -> None:
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:  # none is left
        return


def _run(program: Program, arguments: Sequence[str], descriptors: Sequence[int]) -> NoReturn:
    """Run the program in the child. Its standard input replaces the socket to the kubelet."""
    try:
        for number, descriptor in zip(range(3), descriptors, strict=True):
            os.dup2(descriptor, number)
            os.close(descriptor)
        result = program(*arguments) or 0
        error, code = (result, 1) if isinstance(result, str) else ("", result)
        os.write(2, b"%b%b%d" % (error.encode(errors="replace"), SEPARATOR, code))
    except Exception as error:
        os.write(2, f"the receiver has failed: {error!r}".encode())
    finally:
        os._exit(0)
