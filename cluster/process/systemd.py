"""
Report service state to systemd: READY=1 once serving, STOPPING=1 on shutdown.

Every service calls `notify_ready` once. Without NOTIFY_SOCKET (when started manually) nothing is sent.
"""

import os
import socket

FAILING = "failing: "
"""The status prefix of a service that is running but cannot do its work. `provision` checks for it."""


def notify(state: str) -> bool:
    """Send one state, such as "READY=1" or "STATUS=…". Return whether NOTIFY_SOCKET is set."""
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
    """Report why the service is failing. An empty reason clears the status."""
    return notify(f"STATUS={FAILING}{' '.join(why.split())[:300]}" if why else "STATUS=")


def failure_reason(status: str) -> str:
    """Return the reason passed to `notify_failing`, or an empty string for any other status."""
    return status.removeprefix(FAILING) if status.startswith(FAILING) else ""


def notify_stopping() -> bool:
    return notify("STOPPING=1")
