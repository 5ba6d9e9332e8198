"""
Tell systemd how a service is: READY=1 once it serves, STOPPING=1 when it goes.

Every service calls `notify_ready` once. Without NOTIFY_SOCKET (started by hand) it does nothing.
"""

import os
import socket

FAILING = "failing: "
"""So begins the status of a service that runs, and cannot do its work. `provision` looks for it."""


def notify(state: str) -> bool:
    """Send one state, e.g. "READY=1" or "STATUS=…". Returns whether systemd listens at all."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return False
    if address.startswith("@"):  # an abstract socket
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as channel:
        channel.sendto(state.encode(), address)
    return True


def notify_ready() -> bool:
    return notify("READY=1")


def notify_failing(why: str) -> bool:
    """Empty: no more."""
    return notify(f"STATUS={FAILING}{' '.join(why.split())[:300]}" if why else "STATUS=")


def fault_in(status: str) -> str:
    """What `notify_failing` was told; empty for any other status."""
    return status.removeprefix(FAILING) if status.startswith(FAILING) else ""


def notify_stopping() -> bool:
    return notify("STOPPING=1")
