"""
The helper process that runs on a host while `provision` is connected. It reads requests from standard input.

The source is sent over the connection and needs only the standard library of Python 3.9. A frame is a 4-byte big-endian
length followed by JSON. The helper exits and kills its commands when the connection closes, when a successor replaces
it, or after a minute without a request, so that a dead connection does not keep a lock.

With the arguments `-- COMMAND`, it only runs that command and passes its output on.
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

IDLE_TIMEOUT = 60.0
"""Seconds. The client sends a heartbeat every ten."""
RECORD_MARK = b"\x01hanse\x01"
_RECORD_SIZE = 4096 - len(RECORD_MARK) - 2
"""Bytes of data. With its mark and length, a record fits into PIPE_BUF, so no other process's output can split it."""

_last_request = time.monotonic()
_writing = threading.Lock()
_running: "dict[int, subprocess.Popen[bytes]]" = {}
_locks: "dict[str, Any]" = {}


def write_records(data: bytes) -> None:
    """Write to standard output in marked records, because processes that the login started may write there too."""
    with _writing:
        for start in range(0, len(data), _RECORD_SIZE):
            piece = data[start : start + _RECORD_SIZE]
            sys.stdout.buffer.write(RECORD_MARK + struct.pack(">H", len(piece)) + piece)
            sys.stdout.buffer.flush()


def respond(message: "dict[str, Any]") -> None:
    data = json.dumps(message).encode()
    write_records(struct.pack(">I", len(data)) + data)


def relay(argv: "list[str]") -> None:
    """Run a command, write its output as records, and exit with its code."""
    try:
        process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    except OSError as error:
        sys.stderr.write(str(error))
        sys.exit(127)
    while process.stdout and (data := process.stdout.read(16 * _RECORD_SIZE)):
        write_records(data)
    sys.exit(process.wait())


def run(request: "dict[str, Any]") -> None:
    number = request["id"]
    stdin = base64.b64decode(request["stdin"])
    try:
        process = subprocess.Popen(
            request["argv"],
            stdin=subprocess.PIPE if stdin else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
    except OSError as error:
        respond({"id": number, "exit": 127, "out": "", "err": str(error)})
        return
    _running[number] = process
    out, err = process.communicate(stdin or None)
    _running.pop(number, None)
    respond(
        {
            "id": number,
            "exit": process.returncode,
            "out": out.decode(errors="replace"),
            "err": err.decode(errors="replace"),
        }
    )


def identity(process: int) -> str:
    """
    Return the start time of a process, which distinguishes it from a later one with its ID. Empty if it has exited.
    """
    try:
        with open(f"/proc/{process}/stat", errors="replace") as file:
            fields = file.read().rpartition(")")[2].split()
    except OSError:
        return ""
    state, threads, start_time = fields[0], int(fields[17]), fields[19]
    # The main thread can be a zombie while other threads are still exiting. The last one releases the locks.
    return "" if state in "ZX" and threads <= 1 else start_time


def replace(request: "dict[str, Any]") -> None:
    """Kill the helper of a lost connection with its commands, and respond when it has exited."""
    other, started = request["process"], request["started"]
    for number, timeout in ((signal.SIGTERM, 5.0), (signal.SIGKILL, 5.0)):
        deadline = time.monotonic() + timeout
        if identity(other) == started:
            with contextlib.suppress(ProcessLookupError):  # it has just exited
                os.kill(other, number)
        while identity(other) == started and time.monotonic() < deadline:
            time.sleep(0.02)
    respond({"id": request["id"], "exit": 0, "out": "", "err": ""})


def end(process: "subprocess.Popen[bytes]") -> None:
    with contextlib.suppress(ProcessLookupError):  # the process may have exited
        os.killpg(process.pid, signal.SIGKILL)


def lock(request: "dict[str, Any]") -> None:
    """Respond with exit code 0, or with 1 and the name of the lock's holder."""
    file = open(request["path"], "a+")  # noqa: SIM115 - stays open while it is locked
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.seek(0)
        respond({"id": request["id"], "exit": 1, "out": file.read(), "err": ""})
        file.close()
        return
    file.truncate(0)
    file.write(request["holder"])
    file.flush()
    _locks[request["path"]] = file
    respond({"id": request["id"], "exit": 0, "out": "", "err": ""})


def unlock(request: "dict[str, Any]") -> None:
    file = _locks.pop(request["path"], None)
    if file is not None:
        file.close()
    respond({"id": request["id"], "exit": 0, "out": "", "err": ""})


def finish(*_: object) -> None:
    for process in list(_running.values()):
        end(process)
    for temporary_runtime in sys.argv[1:]:
        subprocess.run(["rm", "-rf", temporary_runtime], check=False)
    os._exit(0)


def watch() -> None:
    while time.monotonic() - _last_request < IDLE_TIMEOUT:
        time.sleep(5)
    finish()


def forget_etcdctl_settings() -> None:
    """Remove the login's ETCDCTL_ variables. etcdctl exits if both a variable and a flag set an option."""
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        del os.environ[name]


def serve() -> None:
    global _last_request
    os.umask(0o022)  # a hardened login has 077, but services must be able to read new files
    signal.signal(signal.SIGTERM, finish)
    source = sys.stdin.buffer
    process = os.getpid()
    respond({"id": 0, "exit": 0, "out": "ready", "err": "", "process": process, "started": identity(process)})
    threading.Thread(target=watch, daemon=True).start()
    while True:
        header = source.read(4)
        if len(header) < 4:
            break
        request = json.loads(source.read(struct.unpack(">I", header)[0]))
        _last_request = time.monotonic()
        if request["op"] == "run":
            threading.Thread(target=run, args=(request,), daemon=True).start()
        elif request["op"] == "beat":
            respond({"id": 0})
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
    forget_etcdctl_settings()
    if sys.argv[1:2] == ["--"]:
        relay(sys.argv[2:])
    else:
        serve()
