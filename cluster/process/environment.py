"""
Normalize the process environment, whichever shell started it: UTF-8, a fixed umask, and open standard streams.

The entry points of `provision` and `federate` call this first.
"""

import atexit
import gc
import locale
import os
import sys

from cluster.process.open_files import OPEN_MAX, raise_limit

UMASK = 0o022
"""Services run as separate users and must be able to read installed files. Secret files set their own mode."""


def set_up_process() -> None:
    """Set up the process. Re-executes the program once if the locale's encoding is not UTF-8."""
    _open_standard_streams()
    if not sys.flags.utf8_mode and locale.getencoding().lower().replace("-", "") != "utf8":
        # The encoding applies to file names, arguments and files, and cannot be changed in a running process.
        again = [sys.executable, "-X", "utf8", *sys.orig_argv[1:]]
        os.execve(sys.executable, again, {**os.environ, "PYTHONUTF8": "1"})  # noqa: S606 - the variable is for children
    os.umask(UMASK)
    raise_limit(OPEN_MAX)  # macOS allows 256 open files by default, and each host needs several
    # Imports leave little garbage. Collecting it during the start and at the exit takes a quarter of a short command.
    collect_garbage_rarely()
    atexit.register(gc.freeze)


def collect_garbage_rarely() -> None:
    """Raise the collector's thresholds. Most of Hanse's objects are long-lived or have no reference cycles."""
    gc.set_threshold(50_000, 20, 100)


def _open_standard_streams() -> None:
    """Open closed standard streams (`>&-`) on /dev/null, so that no file or socket reuses their descriptors."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            mode = os.O_RDONLY if number == 0 else os.O_WRONLY
            opened = os.open(os.devnull, mode)
            if opened != number:
                os.dup2(opened, number)
                os.close(opened)
            os.set_inheritable(number, True)
            setattr(sys, name, open(number, "r" if number == 0 else "w", closefd=False))  # noqa: SIM115
