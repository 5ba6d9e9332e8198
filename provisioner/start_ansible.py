"""
Start `ansible-playbook` before its inventory exists. `ansible_runs` runs this file as a program.

Importing Ansible takes longer than configuring a host, so the imports run first. The program then waits for the file
that `-i` names.
"""

import ctypes
import gc
import importlib
import os
import signal
import sys
import threading
import time
from pathlib import Path

_INVENTORY_POLL_INTERVAL = 0.01  # seconds
_PARENT_POLL_INTERVAL = 0.2  # seconds
_PR_SET_PDEATHSIG = 1  # of linux/prctl.h

_FIRST_TASK = (
    "ansible.plugins.inventory.yaml",
    "ansible.plugins.strategy.free",
    "ansible.plugins.connection.ssh",
    "ansible.plugins.shell.sh",
    "ansible.plugins.lookup.template",
    *(f"ansible.plugins.filter.{name}" for name in ("core", "encryption", "mathstuff", "urls", "urlsplit")),
    *(f"ansible.plugins.test.{name}" for name in ("core", "files", "mathstuff", "uri")),
    "ansible.executor.module_common",
)
"""Modules that Ansible would otherwise import at its first task, or again in each forked worker."""


def end_with_parent() -> None:
    """Exit when the parent process does. The operator may kill `provision` at any time."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    else:
        poll_parent()


def poll_parent() -> None:
    """Send SIGTERM to this process when its parent changes, on systems without prctl."""
    parent = os.getppid()

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(_PARENT_POLL_INTERVAL)
        os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=watch, name="parent watcher", daemon=True).start()


def main() -> None:
    end_with_parent()
    os.register_at_fork(after_in_child=end_with_parent)  # workers must not outlive Ansible either
    # Ansible would import paramiko for machines without the program ssh: a quarter of its start.
    sys.modules["paramiko"] = None  # type: ignore[assignment]
    from ansible.cli.playbook import main as ansible_playbook

    for name in _FIRST_TASK:
        importlib.import_module(name)
    importlib.import_module("jinja2").Environment(trim_blocks=True).parse("")  # compiles the lexer's patterns
    # Keep the garbage collector of a forked worker from touching, and so copying, the inventory and all other objects.
    gc.freeze()
    os.register_at_fork(after_in_child=gc.freeze)
    inventory = Path(sys.argv[sys.argv.index("-i") + 1])
    # The parent may have exited before `end_with_parent` was called. Then its terminal has hung up.
    while os.isatty(sys.stdin.fileno()):
        if inventory.exists():
            ansible_playbook()  # exits the process
        time.sleep(_INVENTORY_POLL_INTERVAL)


if __name__ == "__main__":
    main()
