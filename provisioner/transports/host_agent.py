"""
What runs on a host while `provision` is connected: takes commands over its standard input, answers on its output.

Sent over the connection and run by the host's own Python (3.9 or newer); nothing is written to the host. Frames are a
4-byte big-endian length and JSON. It imports the standard library alone, and ends, with all that it started, when the
connection does, when nothing was heard for a minute (a connection can die without a word, and would leave a lock
behind), or when the one that takes its place says so.
"""

import base64
import contextlib
import fcntl
import json
import os
import signal
import struct
import subprocess
import sys
import threading
import time
from typing import Any

SILENCE = 60.0
"""Seconds; the other end says something every ten."""

_heard = time.monotonic()
_writing = threading.Lock()
_running: "dict[int, subprocess.Popen[bytes]]" = {}
_locks: "dict[str, Any]" = {}


def answer(message: "dict[str, Any]") -> None:
    data = json.dumps(message).encode()
    with _writing:
        sys.stdout.buffer.write(struct.pack(">I", len(data)) + data)
        sys.stdout.buffer.flush()


def run(request: "dict[str, Any]") -> None:
    number = request["id"]
    given = base64.b64decode(request["stdin"])
    try:
        process = subprocess.Popen(
            request["argv"],
            stdin=subprocess.PIPE if given else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
    except OSError as error:
        answer({"id": number, "exit": 127, "out": "", "err": str(error)})
        return
    _running[number] = process
    out, err = process.communicate(given or None)
    _running.pop(number, None)
    answer(
        {
            "id": number,
            "exit": process.returncode,
            "out": out.decode(errors="replace"),
            "err": err.decode(errors="replace"),
        }
    )


def identity(process: int) -> str:
    """Tells a process from a later one with the same number; empty when there is none, or it waits to be buried."""
    try:
        with open(f"/proc/{process}/stat") as file:
            told = file.read().rpartition(")")[2].split()
    except OSError:
        return ""
    return "" if told[0] in "ZX" else told[19]  # when it was started


def replace(request: "dict[str, Any]") -> None:
    """End the helper of a connection that was lost, with all that it runs; answers when it is gone."""
    other, started = request["process"], request["started"]
    for sign, patience in ((signal.SIGTERM, 5.0), (signal.SIGKILL, 5.0)):
        deadline = time.monotonic() + patience
        if identity(other) == started:
            os.kill(other, sign)
        while identity(other) == started and time.monotonic() < deadline:
            time.sleep(0.02)
    answer({"id": request["id"], "exit": 0, "out": "", "err": ""})


def end(process: "subprocess.Popen[bytes]") -> None:
    with contextlib.suppress(ProcessLookupError):  # it may have ended by itself
        os.killpg(process.pid, signal.SIGKILL)


def lock(request: "dict[str, Any]") -> None:
    """Answers exit 0, or 1 with what the holder wrote."""
    file = open(request["path"], "a+")  # noqa: SIM115 - open as long as it is locked
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.seek(0)
        answer({"id": request["id"], "exit": 1, "out": file.read(), "err": ""})
        file.close()
        return
    file.truncate(0)
    file.write(request["holder"])
    file.flush()
    _locks[request["path"]] = file
    answer({"id": request["id"], "exit": 0, "out": "", "err": ""})


def unlock(request: "dict[str, Any]") -> None:
    file = _locks.pop(request["path"], None)
    if file is not None:
        file.close()
    answer({"id": request["id"], "exit": 0, "out": "", "err": ""})


def finish(*_: object) -> None:
    for process in list(_running.values()):
        end(process)
    for temporary_runtime in sys.argv[1:]:
        subprocess.run(["rm", "-rf", temporary_runtime], check=False)
    os._exit(0)


def watch() -> None:
    while time.monotonic() - _heard < SILENCE:
        time.sleep(5)
    finish()


def serve() -> None:
    global _heard
    os.umask(0o022)  # a hardened login has 077, and services could not read what is made for them
    signal.signal(signal.SIGTERM, finish)
    source = sys.stdin.buffer
    process = os.getpid()
    answer({"id": 0, "exit": 0, "out": "ready", "err": "", "process": process, "started": identity(process)})
    threading.Thread(target=watch, daemon=True).start()
    while True:
        header = source.read(4)
        if len(header) < 4:
            break
        request = json.loads(source.read(struct.unpack(">I", header)[0]))
        _heard = time.monotonic()
        if request["op"] == "run":
            threading.Thread(target=run, args=(request,), daemon=True).start()
        elif request["op"] == "beat":
            answer({"id": 0})
        elif request["op"] == "cancel" and request["id"] in _running:
            end(_running[request["id"]])
        elif request["op"] == "lock":
            lock(request)
        elif request["op"] == "unlock":
            unlock(request)
        elif request["op"] == "replace":
            threading.Thread(target=replace, args=(request,), daemon=True).start()
    finish()


if __name__ == "__main__":
    serve()
