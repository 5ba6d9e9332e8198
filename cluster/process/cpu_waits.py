"""Measures how much other work on the machine delays this process."""

from collections import deque
from pathlib import Path

_SAMPLES = 4


class CpuWaits:
    """Call `sample` regularly. Unlike the load average, the result takes the cores and the cgroups into account."""

    def __init__(self, file: Path = Path("/proc/self/schedstat")) -> None:
        self._file = file
        self._samples: deque[tuple[int, int]] = deque(maxlen=_SAMPLES)
        self.slowdown = 1.0
        """The time that the main thread has lately run or waited for a core, divided by the time that it has run."""

    def sample(self) -> None:
        """Update `slowdown`. It stays 1 with a kernel that does not count these times."""
        if not self._file.exists():
            return
        run, waited = map(int, self._file.read_text().split()[:2])
        self._samples.append((run, waited))
        run_before, waited_before = self._samples[0]
        if run > run_before:
            self.slowdown = 1 + (waited - waited_before) / (run - run_before)
