"""
Run pytest and kill the processes that the tests leave behind: `python -m tests.run PYTEST-ARGUMENTS`.

After an interrupt, fixtures are torn down first.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import sys

import psutil

_PR_SET_CHILD_SUBREAPER = 36
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main(arguments: list[str]) -> int:
    """Return pytest's exit code."""
    # Adopt orphaned descendants, so that daemons which the tests start can be found.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # pytest gets its own session, so that a Ctrl-C in the terminal reaches it only once, through the handler below.
    command = ["env", "--default-signal=INT", sys.executable, "-m", "pytest", *arguments]
    tests = subprocess.Popen(command, start_new_session=True)
    handlers = {number: signal.signal(number, lambda *_: tests.send_signal(signal.SIGINT)) for number in _STOP_SIGNALS}
    try:
        while True:
            process, status = os.wait()
            if process == tests.pid:
                tests.returncode = os.waitstatus_to_exitcode(status)
                return tests.returncode
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        if not os.environ.get("HANSE_TEST_KEEP"):
            _kill_leftover_processes()


def _kill_leftover_processes() -> None:
    while leftovers := psutil.Process().children(recursive=True):
        for process in leftovers:
            with contextlib.suppress(psutil.NoSuchProcess):
                if process.status() != psutil.STATUS_ZOMBIE:
                    print(f"Killed a leftover process: {' '.join(process.cmdline())[:200]}", file=sys.stderr)
                    process.kill()
        with contextlib.suppress(ChildProcessError):
            os.wait()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
