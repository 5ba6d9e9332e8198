"""Detect secrets that are exposed in process arguments or environments."""

import contextlib
import pathlib
import threading

import psutil


class Listeners:
    """
    Records the arguments and environment of every process of this test run, including its local machines.

    It listens only inside `with` blocks, because each scan reads all processes.
    """

    def __init__(self) -> None:
        self.heard: set[bytes] = set()
        self._ended = threading.Event()

    def __enter__(self) -> "Listeners":
        self._ended.clear()
        self._thread = threading.Thread(target=self._listen)
        self._thread.start()
        return self

    def __exit__(self, *reason: object) -> None:
        self._ended.set()
        self._thread.join()

    def _listen(self) -> None:
        # Machines and SSH masters detach from pytest, and tests/run.py adopts them.
        parent = psutil.Process().parent()
        root = parent if "tests.run" in parent.cmdline() else psutil.Process()
        while not self._ended.wait(0.1):
            for process in root.children(recursive=True):
                with contextlib.suppress(OSError):  # the process has exited
                    for name in ("cmdline", "environ"):
                        self.heard.add(pathlib.Path(f"/proc/{process.pid}/{name}").read_bytes())
