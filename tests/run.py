"""
Run pytest and kill the processes that the tests leave behind: `python -m tests.run PYTEST-ARGUMENTS`.

After an interrupt, fixtures are torn down first. A failure is final unless every failed test is marked
`timing_sensitive` (tests/gate.py). Those are run once more, one at a time, and listed at the end. The list is also
appended to the file that HANSE_RETRY_LOG names.
"""

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil

_PR_SET_CHILD_SUBREAPER = 36
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_TESTS_FAILED = 1


def main(arguments: list[str]) -> int:
    """Return pytest's exit code."""
    # Adopt orphaned descendants, so that daemons which the tests start can be found.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    with tempfile.TemporaryDirectory(prefix="hanse-tests-") as folder:
        retry_file = Path(folder, "retry.json")
        code = _run_pytest([*arguments, f"--retry-file={retry_file}"])
        if code != _TESTS_FAILED or not retry_file.exists():
            return code
        reasons = json.loads(retry_file.read_text())
    return _retry(reasons, [option for option in arguments if option.startswith("--timeout=")])


def _retry(reasons: dict[str, str], options: list[str]) -> int:
    summary, result = "", 0
    for test, reason in reasons.items():
        code = _run_pytest([test, "-q", *options])
        summary += f"RETRIED, {'failed again' if code else 'passed'}: {test} ({reason})\n"
        result = code or result
        if code not in (0, _TESTS_FAILED):
            break
    print(summary, end="", flush=True)
    if log := os.environ.get("HANSE_RETRY_LOG"):
        with open(log, "a") as file:
            file.write(summary)
    return result


def _run_pytest(arguments: list[str]) -> int:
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
