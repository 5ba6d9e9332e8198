"""Detect secrets that are exposed in process arguments or environments."""

import contextlib
import pathlib
import threading


class Listeners:
    """Records the arguments and environment of every process on this machine, including its local machines."""

    def __init__(self) -> None:
        self.heard: set[bytes] = set()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._listen)

    def __enter__(self) -> "Listeners":
        self._thread.start()
        return self

    def __exit__(self, *reason: object) -> None:
        self._ended.set()
        self._thread.join()

    def _listen(self) -> None:
        while not self._ended.wait(0.1):
            for process in pathlib.Path("/proc").iterdir():
                if process.name.isdigit():
                    with contextlib.suppress(OSError):  # the process has exited
                        self.heard.add((process / "cmdline").read_bytes())
                        self.heard.add((process / "environ").read_bytes())
