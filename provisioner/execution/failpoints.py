"""
Failpoints at which tests kill or pause a run. They are inactive unless PROVISION_FAILPOINT is set:

    NAME=kill        kill this process with SIGKILL
    NAME=pause       stop this process with SIGSTOP; the test resumes it
    #N=kill          kill this process at the Nth failpoint, regardless of its name
    trace=FILE       write the name of every failpoint reached to FILE
"""

import os
import signal
from dataclasses import dataclass
from pathlib import Path

VARIABLE = "PROVISION_FAILPOINT"
_SIGNALS = {"kill": signal.SIGKILL, "pause": signal.SIGSTOP}


@dataclass(slots=True)
class _Failpoints:
    place: str
    does: str
    reached: int = 0

    def reach(self, name: str) -> None:
        self.reached += 1
        if self.place == "trace":
            with Path(self.does).open("a") as file:
                file.write(name + "\n")
        elif self.place in (name, f"#{self.reached}"):
            os.kill(os.getpid(), _SIGNALS[self.does])


def _from_environment() -> _Failpoints | None:
    location, _, does = os.environ.get(VARIABLE, "").rpartition("=")
    if not location:
        return None
    if location != "trace" and does not in _SIGNALS:
        raise ValueError(f"{VARIABLE}={location}={does}: a failpoint can {' or '.join(_SIGNALS)}")
    return _Failpoints(location, does)


_FAILPOINTS = _from_environment()


def reach(name: str) -> None:
    """Trigger the named failpoint."""
    if _FAILPOINTS is not None:
        _FAILPOINTS.reach(name)
