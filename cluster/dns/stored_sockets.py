"""
Keep a server's sockets open while it restarts, in the file descriptor store of its systemd unit. See sd_notify(3).

systemd passes the stored sockets to the next process. It discards them if the unit lacks FileDescriptorStoreMax.
"""

import os
import socket
from collections.abc import Callable
from ipaddress import ip_address

from cluster.process.systemd import notify

_FIRST_DESCRIPTOR = 3


def lasting_socket(
    kind: socket.SocketKind, address: str, port: int, bind: Callable[[], socket.socket]
) -> socket.socket:
    """Return the previous process's socket if it has this address. Otherwise call `bind` and store its result."""
    name = kind.name
    names = os.environ.get("LISTEN_FDNAMES", "").split(":") if os.environ.get("LISTEN_PID") == str(os.getpid()) else []
    if name in names:
        stored = socket.socket(fileno=_FIRST_DESCRIPTOR + names.index(name))
        stored_address, stored_port = stored.getsockname()[:2]
        if (ip_address(stored_address), stored_port) == (ip_address(address), port):
            stored.set_inheritable(False)
            stored.setblocking(False)
            return stored
        stored.close()
        notify(f"FDSTOREREMOVE=1\nFDNAME={name}")
    bound = bind()
    notify(f"FDSTORE=1\nFDNAME={name}", bound.fileno())
    return bound
