"""
Record what each Python program of a group does. Python imports this when it starts.

Each line of $HANSE_RUN_LOG is a program's arguments, or a folder of the checkout in which it has opened a file.
"""

import json
import os
import sys

_LOG, _ROOT = os.environ.get("HANSE_RUN_LOG"), os.path.abspath(f"{__file__}/../../../..") + "/"
_open, _write, _close = os.open, os.write, os.close
_seen = set()


def _record(entry):
    try:
        log = _open(_LOG, os.O_WRONLY | os.O_APPEND)
    except OSError:  # the program runs as another user, or in another root
        return
    _write(log, json.dumps(entry).encode() + b"\n")
    _close(log)


def _audit(event, arguments):
    if event == "open" and isinstance(arguments[0], str | os.PathLike):
        folder = str(arguments[0]).rpartition("/")[0].removesuffix("/__pycache__")
        if folder not in _seen and folder.startswith(_ROOT):
            _seen.add(folder)
            _record(folder.removeprefix(_ROOT))


if _LOG:
    _record(sys.orig_argv)
    sys.addaudithook(_audit)
