"""
Runs this checkout's source on a release's Python and libraries, as hosts do.

The development environment can be much slower: a TLS handshake takes four times as long with Debian 12's OpenSSL.
"""

import os
import sys
from pathlib import Path


def release_program(path: str) -> str:
    """Return a program of the release that contains the directory HANSE_ETCD_BIN."""
    program = _release() / path
    if not program.exists():
        raise SystemExit(f"{program} not found; run `make integration` and set HANSE_ETCD_BIN=.venv/release/bin")
    return str(program)


def python() -> str:
    return release_program("runtime/portable/python3")


def switch_to_release() -> None:
    """Replace this process with the same command on the release's Python, unless it already runs there."""
    if Path(sys.executable).resolve().is_relative_to(_release()):
        return
    environment = os.environ | {"PYTHONPATH": f"{Path(__file__).parents[2]}:{_release() / 'site-packages'}"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # hosts do not compile the source at each start
    os.execve(python(), [python(), *sys.orig_argv[1:]], environment)


def _release() -> Path:
    return Path(os.environ.get("HANSE_ETCD_BIN") or "/opt/hanse/current/bin").resolve().parent
